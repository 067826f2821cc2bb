//! Standard output in one of etcdctl's formats.

use super::{
    json,
    notation::{choice, lease_text, quoted},
};
use crate::{
    client::boolean,
    failure::{Failure, UNSUPPORTED},
    output::framed_table,
};
use anyhow::Result;
use clap::{Args, ValueEnum};
use prost::Message;
use quorate_web::proto::{
    etcdserverpb::{CompactionResponse, ResponseHeader},
    mvccpb::KeyValue,
};
use serde::Serialize;
use std::{
    fmt::Display,
    io::{self, BufWriter, Stdout, Write as _},
};

/// The formats of etcd's tools.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Format {
    Simple,
    Json,
    Table,
    Fields,
    /// Only [`Style`] accepts this format, because commands on files have no response to encode.
    #[value(skip)]
    Protobuf,
}

const NAMES: [&str; 5] = ["simple", "json", "table", "fields", "protobuf"];

fn parse_format(text: &str) -> Result<Format, Failure> {
    Ok([Format::Simple, Format::Json, Format::Table, Format::Fields, Format::Protobuf]
        [choice(text, &NAMES)? as usize])
}

#[derive(Args, Clone, Copy, Debug)]
pub struct Style {
    /// Output format: simple, json, table, fields or protobuf
    #[arg(short, long, value_name = "FORMAT", env = "ETCDCTL_WRITE_OUT", default_value = "simple")]
    #[arg(value_parser = parse_format, display_order = 100)]
    write_out: Format,
    /// Print keys, values and IDs in hexadecimal
    #[arg(long, value_name = "BOOLEAN", env = "ETCDCTL_HEX", default_value_t = false, display_order = 100)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(action = clap::ArgAction::Set, value_parser = boolean)]
    pub hex: bool,
}

/// After an error, a page drops all output, and [`Self::flush`] returns the error.
#[derive(Debug)]
pub struct Page {
    pub style: Style,
    output: BufWriter<Stdout>,
    error: Option<anyhow::Error>,
}

impl Page {
    pub fn new(style: Style) -> Self {
        Self { style, output: BufWriter::new(io::stdout()), error: None }
    }

    pub fn format(&self) -> Format {
        self.style.write_out
    }

    pub fn flush(&mut self) -> Result<()> {
        self.output.flush()?;
        self.error.take().map_or(Ok(()), Err)
    }

    pub fn write(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        if self.error.is_none() {
            self.error = self.output.write_all(bytes.as_ref()).err().map(Into::into);
        }
        self
    }

    pub fn line(&mut self, bytes: impl AsRef<[u8]>) {
        self.write(bytes).write("\n");
    }

    /// A key or a value on its own line.
    pub fn data(&mut self, bytes: &[u8]) {
        if self.style.hex {
            self.line(bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>());
        } else {
            self.line(bytes);
        }
    }

    pub fn field(&mut self, name: &str, value: impl Display) {
        self.line(format!("\"{name}\" : {value}"));
    }

    pub fn id_field(&mut self, name: &str, id: u64) {
        self.field(name, if self.style.hex { format!("{id:x}") } else { id.to_string() });
    }

    pub fn lease_field(&mut self, name: &str, id: i64) {
        self.field(name, if self.style.hex { lease_text(id) } else { id.to_string() });
    }

    pub fn header(&mut self, header: Option<ResponseHeader>) {
        let header = header.unwrap_or_default();
        self.id_field("ClusterID", header.cluster_id);
        self.id_field("MemberID", header.member_id);
        if header.revision > 0 {
            self.field("Revision", header.revision);
        }
        self.field("RaftTerm", header.raft_term);
    }

    /// Keys with their values, in the simple format or as fields whose names begin with `prefix`.
    pub fn pairs(&mut self, prefix: &str, pairs: &[KeyValue]) {
        for pair in pairs {
            if self.format() == Format::Simple {
                self.data(&pair.key);
                self.data(&pair.value);
                continue;
            }
            self.field(&format!("{prefix}Key"), quoted(&pair.key));
            self.field(&format!("{prefix}CreateRevision"), pair.create_revision);
            self.field(&format!("{prefix}ModRevision"), pair.mod_revision);
            self.field(&format!("{prefix}Version"), pair.version);
            self.field(&format!("{prefix}Value"), quoted(&pair.value));
            self.lease_field(&format!("{prefix}Lease"), pair.lease);
        }
    }

    /// Rows in the simple format or as a table. Commas separate the `titles`.
    pub fn rows(&mut self, titles: &str, rows: impl Iterator<Item = Vec<String>>) {
        match self.format() {
            Format::Simple => rows.for_each(|row| self.line(row.join(", "))),
            Format::Table => _ = self.write(framed_table(&titles.split(',').collect::<Vec<_>>(), rows)),
            _ => self.reject_format(),
        }
    }

    /// A response as JSON or protobuf.
    pub fn encoded(&mut self, response: &(impl Message + Serialize)) {
        match self.format() {
            Format::Json => self.line(json::text(response)),
            Format::Protobuf => _ = self.write(response.encode_to_vec()),
            _ => self.reject_format(),
        }
    }

    /// A response that has only a header. `text` is its simple format.
    pub fn done(&mut self, header: Option<ResponseHeader>, text: impl AsRef<[u8]>) {
        match self.format() {
            Format::Simple => self.line(text),
            Format::Fields => self.header(header),
            // All such responses have the same encoding.
            _ => self.encoded(&CompactionResponse { header }),
        }
    }

    fn reject_format(&mut self) {
        let name = NAMES[self.format() as usize];
        let text =
            format!("{name} not supported as output format of this command, which has run; use -w json");
        self.error = Some(Failure::new(UNSUPPORTED, text).into());
    }
}
