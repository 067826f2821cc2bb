//! Generates from `proto/`: the messages with their JSON and clients; a table of the messages' fields for
//! `src/proto/json.rs`; and a table of the RPCs for `src/metrics/rpcs.rs`.

use prost::Message;
use std::{collections::BTreeMap, error::Error, fmt::Write as _, fs, path::PathBuf};
use tonic_prost_build::{Config, FileDescriptorSet};

const FILES: [&str; 7] = [
    "auth.proto",
    "health.proto",
    "mvcc.proto",
    "quorate.proto",
    "rpc.proto",
    "v3election.proto",
    "v3lock.proto",
];

const PACKAGES: [&str; 7] =
    [".authpb", ".etcdserverpb", ".grpc.health.v1", ".mvccpb", ".quoratepb", ".v3electionpb", ".v3lockpb"];

fn main() -> Result<(), Box<dyn Error>> {
    for file in FILES {
        println!("cargo::rerun-if-changed=proto/{file}");
    }
    let files = protox::compile(FILES, ["proto"])?;
    let descriptors = files.encode_to_vec();
    let mut named = Config::new();
    named.enable_type_names();
    tonic_prost_build::configure()
        .build_server(false)
        .bytes(".")
        .btree_map(".")
        .compile_fds_with_config(files.clone(), named)?;
    pbjson_build::Builder::new()
        .register_descriptors(&descriptors)?
        .preserve_proto_field_names()
        .ignore_unknown_fields()
        .btree_map(["."])
        .build(&PACKAGES)?;

    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    fs::write(out.join("fields.rs"), field_table(&files)?)?;
    fs::write(out.join("rpcs.rs"), rpc_table(&files)?)?;
    Ok(())
}

/// All RPCs, sorted by path.
fn rpc_table(files: &FileDescriptorSet) -> Result<String, Box<dyn Error>> {
    let mut rpcs = BTreeMap::new();
    for file in &files.file {
        for service in &file.service {
            let name = format!("{}.{}", file.package(), service.name());
            for method in &service.method {
                let kind = match (method.client_streaming(), method.server_streaming()) {
                    (false, false) => "unary",
                    (true, false) => "client_stream",
                    (false, true) => "server_stream",
                    (true, true) => "bidi_stream",
                };
                let labels = format!("service: {name:?}, method: {:?}, kind: {kind:?}", method.name());
                rpcs.insert(format!("/{name}/{}", method.name()), labels);
            }
        }
    }
    let mut table = format!("static RPCS: [Rpc; {}] = [\n", rpcs.len());
    for (path, labels) in rpcs {
        writeln!(table, "Rpc {{ path: {path:?}, {labels} }},")?;
    }
    Ok(table + "];\n")
}

/// All messages that the gateway reads, sorted by name, with their fields.
fn field_table(files: &FileDescriptorSet) -> Result<String, Box<dyn Error>> {
    let files =
        || files.file.iter().filter(|file| !["grpc.health.v1", "quoratepb"].contains(&file.package()));
    let name_of = |path: &str| path.rsplit('.').next().unwrap_or_default().to_owned();
    let mut enums = BTreeMap::new();
    let mut messages = BTreeMap::new();
    for file in files() {
        for message in &file.message_type {
            enums.extend(
                message
                    .enum_type
                    .iter()
                    .map(|kind| (format!(".{}.{}.{}", file.package(), message.name(), kind.name()), kind)),
            );
            if messages.insert(message.name(), message).is_some() {
                return Err(format!("two messages are called {}", message.name()).into());
            }
        }
        enums
            .extend(file.enum_type.iter().map(|kind| (format!(".{}.{}", file.package(), kind.name()), kind)));
    }
    let mut table = format!("static MESSAGES: [(&str, &[Field]); {}] = [\n", messages.len());
    for (name, message) in &messages {
        writeln!(table, "({name:?}, &[")?;
        for field in &message.field {
            let kind = match field.r#type().as_str_name() {
                "TYPE_BOOL" => "Kind::Bool".to_owned(),
                "TYPE_STRING" => "Kind::Text".to_owned(),
                "TYPE_BYTES" => "Kind::Bytes".to_owned(),
                "TYPE_INT64" => "Kind::Integer(i64::MIN as i128, i64::MAX as i128)".to_owned(),
                "TYPE_UINT64" => "Kind::Integer(0, u64::MAX as i128)".to_owned(),
                "TYPE_UINT32" => "Kind::Integer(0, u32::MAX as i128)".to_owned(),
                "TYPE_ENUM" => {
                    let values = &enums.get(field.type_name()).ok_or("an enum of no file")?.value;
                    format!(
                        "Kind::Enum(&{:?})",
                        values.iter().map(|value| (value.name(), value.number())).collect::<Vec<_>>()
                    )
                }
                "TYPE_MESSAGE" => format!("Kind::Message({:?})", name_of(field.type_name())),
                other => {
                    return Err(format!(
                        "{name}.{} is of a type that has no JSON here: {other}",
                        field.name()
                    )
                    .into());
                }
            };
            let (is_repeated, is_choice) =
                (field.label().as_str_name() == "LABEL_REPEATED", field.oneof_index.is_some());
            let names = format!("name: {:?}, json_name: {:?}", field.name(), field.json_name());
            writeln!(
                table,
                "Field {{ {names}, tag: {}, kind: {kind}, is_repeated: {is_repeated}, is_choice: {is_choice} \
                 }},",
                field.number()
            )?;
        }
        writeln!(table, "]),")?;
    }
    Ok(table + "];\n")
}
