//! `put`, `get` and `del`, as commands and as lines of a transaction.

use super::{
    notation::{Consistency, INPUT_BYTES_MAX, choice, consistency, lease_id, quoted},
    page::{Format, Page},
};
use crate::{
    client::{
        Channel, Client,
        call::{Effect, rpc},
        reader,
    },
    failure::{BAD_ARGUMENTS, Failure, UNSUPPORTED},
    output::report,
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use clap::Args;
use quorate_node::client::requests::prefix_end;
use quorate_web::proto::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    kv_client::KvClient,
    range_request::{SortOrder, SortTarget},
};
use std::{
    ffi::{OsStr, OsString},
    io::{self, Read as _},
    time::Duration,
};
use tonic::Status;

/// Time to interrupt `del A B`, which is often meant as two keys and not as a range.
const RANGE_DELAY: Duration = Duration::from_secs(2);

#[derive(Args, Debug)]
pub struct Keys {
    /// The key, or the first key of a range
    pub key: OsString,
    /// The first key after the range
    #[arg(conflicts_with_all = ["prefix", "from_key"])]
    pub range_end: Option<OsString>,
    /// All keys that begin with KEY
    #[arg(long, conflicts_with = "from_key")]
    pub prefix: bool,
    /// All keys from KEY on
    #[arg(long)]
    pub from_key: bool,
}

impl Keys {
    /// The fields `key` and `range_end` of a request.
    pub fn bounds(&self) -> (Bytes, Bytes) {
        let key = bytes_of(&self.key);
        let open = Bytes::from_static(b"\0");
        match (self.prefix, self.from_key) {
            (false, false) => (key, self.range_end.as_deref().map(bytes_of).unwrap_or_default()),
            _ if key.is_empty() => (open.clone(), open),
            (true, _) => (key.clone(), prefix_end(&key).into()),
            _ => (key, open),
        }
    }
}

fn bytes_of(argument: &OsStr) -> Bytes {
    Bytes::copy_from_slice(argument.as_encoded_bytes())
}

#[derive(Args, Debug)]
pub struct Put {
    /// The key to write
    key: OsString,
    /// The value (default: standard input). Write `--` before a value that begins with a dash
    value: Option<OsString>,
    /// Delete the key when this lease ends
    #[arg(long, value_name = "ID", value_parser = lease_id)]
    lease: Option<i64>,
    /// Print the previous key and value
    #[arg(long)]
    prev_kv: bool,
    /// Keep the current value
    #[arg(long, conflicts_with = "value")]
    ignore_value: bool,
    /// Keep the current lease
    #[arg(long)]
    ignore_lease: bool,
}

impl Put {
    pub fn reads_input(&self) -> bool {
        self.value.is_none() && !self.ignore_value
    }

    pub fn request(&self) -> Result<PutRequest> {
        let mut input = Vec::new();
        if self.reads_input() {
            io::stdin().take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut input)?;
            let text =
                format!("put needs a value: an argument, or 1 to {INPUT_BYTES_MAX} bytes of standard input");
            ensure!((1..=INPUT_BYTES_MAX).contains(&input.len()), Failure::new(BAD_ARGUMENTS, text));
        }
        Ok(PutRequest {
            key: bytes_of(&self.key),
            value: self.value.as_deref().map_or(Bytes::from(input), bytes_of),
            lease: self.lease.unwrap_or_default(),
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }
}

#[derive(Args, Debug)]
pub struct Get {
    #[command(flatten)]
    keys: Keys,
    /// Print no values
    #[arg(long)]
    keys_only: bool,
    /// Print no keys. Needs the simple format
    #[arg(long)]
    print_value_only: bool,
    /// Read at most this many keys
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    limit: Option<i64>,
    /// Read the keys as they were at this revision
    #[arg(long, value_name = "REVISION", allow_negative_numbers = true)]
    rev: Option<i64>,
    /// Only count the keys. Needs `-w fields`
    #[arg(long, conflicts_with = "keys_only")]
    count_only: bool,
    /// `l` (linearizable), or `s` (serializable), which needs no leader but may be outdated
    #[arg(long, default_value = "l", value_parser = consistency)]
    consistency: Consistency,
    /// Direction of sorting: ASCEND or DESCEND
    #[arg(long, value_parser = |text: &str| choice(text, &["NONE", "ASCEND", "DESCEND"]))]
    order: Option<i32>,
    /// Sort by KEY, VERSION, CREATE, MODIFY or VALUE
    #[arg(long, value_name = "FIELD")]
    #[arg(value_parser = |text: &str| choice(text, &["KEY", "VERSION", "CREATE", "MODIFY", "VALUE"]))]
    sort_by: Option<i32>,
    /// Skip keys that were created before this revision
    #[arg(long, value_name = "REVISION")]
    min_create_rev: Option<i64>,
    /// Skip keys that were created after this revision
    #[arg(long, value_name = "REVISION")]
    max_create_rev: Option<i64>,
    /// Skip keys that were last changed before this revision
    #[arg(long, value_name = "REVISION")]
    min_mod_rev: Option<i64>,
    /// Skip keys that were last changed after this revision
    #[arg(long, value_name = "REVISION")]
    max_mod_rev: Option<i64>,
    /// Receive the keys in several messages, which needs less memory in the member
    #[arg(long)]
    stream: bool,
}

impl Get {
    pub fn request(&self) -> Result<RangeRequest> {
        let number = |given: Option<i64>| given.unwrap_or_default().max(0);
        for (name, min, max) in [
            ("create", self.min_create_rev, self.max_create_rev),
            ("mod", self.min_mod_rev, self.max_mod_rev),
        ] {
            let text = format!("--min-{name}-rev must not be larger than --max-{name}-rev");
            ensure!(number(max) == 0 || min <= max, Failure::new(UNSUPPORTED, text));
        }
        let (key, range_end) = self.keys.bounds();
        let order = self.order.unwrap_or_default();
        let sort_target = self.sort_by.unwrap_or_default();
        // The keys have this order without sorting.
        let is_natural = (order, sort_target) == (SortOrder::Ascend as i32, SortTarget::Key as i32);
        Ok(RangeRequest {
            key,
            range_end,
            limit: number(self.limit),
            revision: number(self.rev),
            sort_order: if is_natural { SortOrder::None as i32 } else { order },
            sort_target,
            serializable: self.consistency == Consistency::Serializable,
            keys_only: self.keys_only,
            count_only: self.count_only,
            min_mod_revision: number(self.min_mod_rev),
            max_mod_revision: number(self.max_mod_rev),
            min_create_revision: number(self.min_create_rev),
            max_create_revision: number(self.max_create_rev),
        })
    }
}

#[derive(Args, Debug)]
pub struct Del {
    #[command(flatten)]
    keys: Keys,
    /// Print the deleted keys and values
    #[arg(long)]
    prev_kv: bool,
    /// Delete up to RANGE_END without a warning and a delay
    #[arg(long)]
    range: bool,
}

impl Del {
    pub fn request(&self) -> DeleteRangeRequest {
        let (key, range_end) = self.keys.bounds();
        if self.keys.range_end.is_some() && !self.range {
            report(format_args!(
                "Warning: deleting all keys from {} up to {} in {RANGE_DELAY:?}. Press Ctrl-C to cancel, or add \
                 --range to skip this delay",
                quoted(&key),
                quoted(&range_end)
            ));
            std::thread::sleep(RANGE_DELAY);
        }
        DeleteRangeRequest { key, range_end, prev_kv: self.prev_kv }
    }
}

pub async fn get(client: &Client, page: &mut Page, options: &Get) -> Result<()> {
    for (is_given, format, text) in [
        (options.count_only, Format::Fields, "--count-only needs --write-out=fields"),
        (options.print_value_only, Format::Simple, "--print-value-only needs --write-out=simple"),
    ] {
        ensure!(!is_given || page.format() == format, Failure::new(BAD_ARGUMENTS, text));
    }
    let request = options.request()?;
    let response = if options.stream {
        client.call(Effect::Read, request, read_stream).await?
    } else {
        rpc!(client, Read, KvClient::range, request)?
    };
    if options.print_value_only {
        response.kvs.iter().for_each(|pair| page.data(&pair.value));
    } else {
        show_get(page, &response);
    }
    Ok(())
}

async fn read_stream(channel: Channel, request: RangeRequest) -> Result<RangeResponse, Status> {
    let mut parts = reader(channel).range_stream(request).await?.into_inner();
    let mut whole = RangeResponse::default();
    while let Some(part) = parts.message().await? {
        let part = part.range_response.unwrap_or_default();
        whole.header = part.header.or(whole.header);
        whole.more |= part.more;
        whole.count = whole.count.max(part.count);
        whole.kvs.extend(part.kvs);
    }
    Ok(whole)
}

pub fn show_get(page: &mut Page, response: &RangeResponse) {
    match page.format() {
        Format::Simple => page.pairs("", &response.kvs),
        Format::Fields => {
            page.header(response.header);
            page.pairs("", &response.kvs);
            page.field("More", response.more);
            page.field("Count", response.count);
        }
        _ => page.encoded(response),
    }
}

pub fn show_put(page: &mut Page, response: &PutResponse) {
    match page.format() {
        Format::Simple => page.line("OK"),
        Format::Fields => page.header(response.header),
        _ => return page.encoded(response),
    }
    page.pairs("Prev", response.prev_kv.as_slice());
}

pub fn show_del(page: &mut Page, response: &DeleteRangeResponse) {
    match page.format() {
        Format::Simple => page.line(response.deleted.to_string()),
        Format::Fields => {
            page.header(response.header);
            page.field("Deleted", response.deleted);
        }
        _ => return page.encoded(response),
    }
    page.pairs("Prev", &response.prev_kvs);
}
