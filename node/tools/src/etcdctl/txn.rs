//! `txn`: a transaction from standard input.

use super::{
    json,
    keys::{Del, Get, Put, show_del, show_get, show_put},
    notation::{INPUT_BYTES_MAX, lease_id, parse_line, quoted, read_line, unquote},
    page::{Format, Page},
};
use crate::{
    client::{Client, call::rpc},
    failure::{BAD_ARGUMENTS, BAD_INPUT, Failure},
    output::print_line,
};
use anyhow::{Result, ensure};
use clap::{Args, Parser};
use quorate_web::proto::etcdserverpb::{
    Compare, RequestOp, TxnRequest, TxnResponse,
    compare::{CompareResult, CompareTarget, TargetUnion},
    kv_client::KvClient,
    request_op::Request,
    response_op::Response,
};

const HELP: &str = "The input has three parts, and an empty line ends each: comparisons such as \
    value(\"key\") = \"old\", the requests (put, get, del) to run if all are true, and those to run otherwise. \
    Compare value, version, create, mod or lease with =, !=, < or >.";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub struct Options {
    /// Print a prompt before each part of the transaction
    #[arg(short, long)]
    interactive: bool,
}

#[derive(Parser, Debug)]
enum Line {
    Put(Put),
    Get(Get),
    Del(Del),
}

pub async fn run(client: &Client, page: &mut Page, options: &Options) -> Result<()> {
    let request = TxnRequest {
        compare: read_part(options, "compares:", |line| {
            let invalid = || Failure::new(BAD_INPUT, format!("invalid comparison {}. {HELP}", quoted(line)));
            Ok(comparison(line).ok_or_else(invalid)?)
        })?,
        success: read_part(options, "success requests (get, put, del):", operation)?,
        failure: read_part(options, "failure requests (get, put, del):", operation)?,
    };
    show(page, &rpc!(client, Write, KvClient::txn, request)?);
    Ok(())
}

fn read_part<T>(options: &Options, prompt: &str, parse: fn(&[u8]) -> Result<T>) -> Result<Vec<T>> {
    if options.interactive {
        print_line(prompt)?;
    }
    let mut part = Vec::new();
    let mut bytes = 0;
    loop {
        let line = read_line().ok_or_else(|| Failure::new(BAD_INPUT, format!("unexpected EOF. {HELP}")))?;
        if line.is_empty() {
            return Ok(part);
        }
        bytes += line.len() + size_of::<T>();
        ensure!(
            bytes <= INPUT_BYTES_MAX,
            "the transaction needs more than {INPUT_BYTES_MAX} bytes: split it"
        );
        part.push(parse(&line)?);
    }
}

fn comparison(line: &[u8]) -> Option<Compare> {
    let (name, rest) = line.split_at(line.iter().position(|byte| *byte == b'(')?);
    let mut rest = rest[1..].trim_ascii_start();
    let key = unquote(&mut rest)?;
    let rest = rest.strip_prefix(b")")?.trim_ascii_start();
    let (operator, rest) = rest.split_at(rest.iter().position(u8::is_ascii_whitespace)?);
    let value = unquote(&mut rest.trim_ascii_start())?;
    let text = String::from_utf8_lossy(&value).into_owned();
    let result = match operator {
        b"=" => CompareResult::Equal,
        b"!=" => CompareResult::NotEqual,
        b"<" => CompareResult::Less,
        b">" => CompareResult::Greater,
        _ => return None,
    };
    let (target, expected) = match name {
        b"ver" | b"version" => (CompareTarget::Version, TargetUnion::Version(text.parse().ok()?)),
        b"c" | b"create" => (CompareTarget::Create, TargetUnion::CreateRevision(text.parse().ok()?)),
        b"m" | b"mod" => (CompareTarget::Mod, TargetUnion::ModRevision(text.parse().ok()?)),
        b"val" | b"value" => (CompareTarget::Value, TargetUnion::Value(value.into())),
        b"lease" => (CompareTarget::Lease, TargetUnion::Lease(lease_id(&text).ok()?)),
        _ => return None,
    };
    Some(Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        target_union: Some(expected),
        ..Compare::default()
    })
}

fn operation(line: &[u8]) -> Result<RequestOp> {
    let request = match parse_line::<Line>(line)? {
        Line::Put(put) => {
            ensure!(
                !put.reads_input(),
                Failure::new(BAD_ARGUMENTS, format!("{} needs a value", quoted(line)))
            );
            Request::RequestPut(put.request()?)
        }
        Line::Get(get) => Request::RequestRange(get.request()?),
        Line::Del(del) => Request::RequestDeleteRange(del.request()),
    };
    Ok(RequestOp { request: Some(request) })
}

fn show(page: &mut Page, response: &TxnResponse) {
    match page.format() {
        Format::Simple => page.line(if response.succeeded { "SUCCESS" } else { "FAILURE" }),
        Format::Fields => {
            page.header(response.header);
            page.field("Succeeded", response.succeeded);
        }
        Format::Json if !response.responses.is_empty() => {
            let parts: Vec<_> = response
                .responses
                .iter()
                .map(|part| format!(r#"{{"Response":{}}}"#, json::text(part)))
                .collect();
            let header = json::text(&response.header);
            let parts = parts.join(",");
            let succeeded = if response.succeeded { r#""succeeded":true,"# } else { "" };
            return page.line(format!(r#"{{"header":{header},{succeeded}"responses":[{parts}]}}"#));
        }
        _ => return page.encoded(response),
    }
    for part in &response.responses {
        if page.format() == Format::Simple {
            page.line("");
        }
        match &part.response {
            Some(Response::ResponsePut(put)) => show_put(page, put),
            Some(Response::ResponseRange(range)) => show_get(page, range),
            Some(Response::ResponseDeleteRange(deleted)) => show_del(page, deleted),
            Some(Response::ResponseTxn(_)) | None => {}
        }
    }
}
