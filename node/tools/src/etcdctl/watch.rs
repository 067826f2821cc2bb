//! `watch`: prints each change once, and continues at another member if one fails.

use super::{
    json,
    keys::Keys,
    notation::{parse_line, quoted, read_line},
    page::{Format, Page, Style},
};
use crate::{
    client::{
        Channel, Client,
        call::{Effect, TIMED_OUT},
        is_temporary,
    },
    failure::{BAD_ARGUMENTS, BAD_INPUT, FAILED, Failure, INTERRUPTED},
    output::report,
};
use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Parser};
use futures::{
    future::LocalBoxFuture,
    stream::{self, FuturesUnordered, StreamExt as _},
};
use quorate_node::client::TOKEN_ERRORS;
use quorate_web::proto::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
    watch_client::WatchClient, watch_request::RequestUnion,
};
use std::{env, ffi::OsString, process::Stdio, time::Duration};
use tokio::{
    process::Command,
    sync::{mpsc, watch},
    time::sleep,
};
use tokio_stream::wrappers::WatchStream;
use tonic::{Request, Status, Streaming, metadata::MetadataValue};

/// The limit for watches of `--interactive`.
const WATCHES_MAX: usize = 1_000;
/// Pause before a lost watch is created again.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
pub struct Options {
    /// The key, or the first key of a range (default: ETCDCTL_WATCH_KEY)
    key: Option<OsString>,
    /// The first key after the range (default: ETCDCTL_WATCH_RANGE_END)
    range_end: Option<OsString>,
    /// All keys that begin with KEY
    #[arg(long)]
    prefix: bool,
    /// Begin at this revision instead of the next one
    #[arg(long, value_name = "REVISION")]
    rev: Option<i64>,
    /// Also print the key and value before each change
    #[arg(long)]
    prev_kv: bool,
    /// Print the current revision from time to time
    #[arg(long)]
    progress_notify: bool,
    /// Read the lines `watch ARGUMENTS` and `progress` from standard input
    #[arg(short, long)]
    interactive: bool,
    /// Command to run for each change. It gets the variables ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE,
    /// ETCD_WATCH_KEY and ETCD_WATCH_VALUE
    #[arg(last = true)]
    command: Vec<OsString>,
}

#[derive(Parser, Debug)]
enum Line {
    Watch(Options),
    Progress,
}

impl Options {
    fn request(&self) -> Result<WatchCreateRequest, Failure> {
        let variable = |name: &str| env::var_os(name).filter(|value| !value.is_empty());
        let (key, range_end) =
            match (&self.key, variable("ETCDCTL_WATCH_KEY"), variable("ETCDCTL_WATCH_RANGE_END")) {
                (Some(key), None, None) => (key.clone(), self.range_end.clone()),
                (None, Some(key), range_end) => (key, range_end),
                _ => {
                    return Err(Failure::new(
                        BAD_ARGUMENTS,
                        "give the key either as an argument or in ETCDCTL_WATCH_KEY",
                    ));
                }
            };
        if self.prefix && range_end.is_some() {
            return Err(Failure::new(BAD_ARGUMENTS, "give either --prefix or the end of a range"));
        }
        let (key, range_end) = Keys { key, range_end, prefix: self.prefix, from_key: false }.bounds();
        Ok(WatchCreateRequest {
            key,
            range_end,
            start_revision: self.rev.unwrap_or_default(),
            prev_kv: self.prev_kv,
            progress_notify: self.progress_notify,
            ..WatchCreateRequest::default()
        })
    }
}

pub async fn run(client: &Client, style: Style, options: Options) -> Result<()> {
    let progress = watch::Sender::new(());
    if !options.interactive {
        Box::pin(follow(client, style, options.request()?, options.command, progress.subscribe())).await?;
        bail!(Failure::new(INTERRUPTED, "watch is canceled by the server"));
    }
    let (sender, mut lines) = mpsc::channel::<Vec<u8>>(1);
    // The runtime would wait for a blocking task at the end, but not for a thread.
    std::thread::spawn(move || std::iter::from_fn(read_line).try_for_each(|line| sender.blocking_send(line)));
    let mut watches = FuturesUnordered::<LocalBoxFuture<'_, Result<()>>>::new();
    loop {
        let line = tokio::select! {
            line = lines.recv() => line.ok_or_else(|| Failure::new(BAD_INPUT, "standard input has ended (EOF)"))?,
            Some(ended) = watches.next() => {
                ended?;
                continue;
            }
        };
        match parse_line::<Line>(&line) {
            Ok(Line::Progress) => progress.send_replace(()),
            Ok(Line::Watch(_)) if watches.len() == WATCHES_MAX => {
                report(format_args!("the limit of {WATCHES_MAX} watches is reached: watch a prefix instead"));
            }
            Ok(Line::Watch(options)) => match options.request() {
                Ok(request) => watches.push(Box::pin(follow(
                    client,
                    style,
                    request,
                    options.command,
                    progress.subscribe(),
                ))),
                Err(failure) => report(failure),
            },
            Err(failure) => report(failure),
        }
    }
}

/// Returns when the member cancels the watch. Each change of `progress` requests the current revision.
async fn follow(
    client: &Client,
    style: Style,
    mut request: WatchCreateRequest,
    command: Vec<OsString>,
    progress: watch::Receiver<()>,
) -> Result<()> {
    let mut page = Page::new(style);
    let send = async |channel: Channel, request: WatchCreateRequest| {
        create(channel, request, progress.clone(), client.response_bytes_max()).await
    };
    loop {
        let (mut response, mut responses) = match client.call(Effect::Read, request.clone(), &send).await {
            Ok(created) => created,
            Err(failure)
                if failure.message.starts_with(TIMED_OUT) && !failure.message.ends_with("no leader") =>
            {
                report(format_args!("{failure}; trying again"));
                sleep(PAUSE).await;
                continue;
            }
            Err(failure) if failure.code == FAILED => return canceled(&mut page, &failure.message, None),
            Err(failure) => bail!(failure),
        };
        loop {
            let revision = response.header.unwrap_or_default().revision;
            if response.canceled || response.compact_revision > 0 {
                let compacted = "etcdserver: mvcc: required revision has been compacted";
                let reason = if response.compact_revision > 0 { compacted } else { &response.cancel_reason };
                return canceled(&mut page, reason, Some(&response).filter(|response| !response.created));
            }
            if !response.created || request.start_revision == 0 {
                let last = response.events.last().and_then(|event| event.kv.as_ref());
                request.start_revision =
                    request.start_revision.max(last.map_or(revision, |kv| kv.mod_revision) + 1);
            }
            if !response.created {
                if response.events.is_empty() {
                    page.line(format!("progress notify: {revision}"));
                }
                show(&mut page, &response);
                page.flush()?;
                execute(&command, &response).await?;
            }
            match responses.message().await {
                Ok(Some(next)) => response = next,
                Err(status) if !is_temporary(&status) => return canceled(&mut page, status.message(), None),
                _ => break,
            }
        }
        sleep(PAUSE).await;
    }
}

/// etcdctl prints an empty response unless the member has ended a running watch.
fn canceled(page: &mut Page, reason: &str, response: Option<&WatchResponse>) -> Result<()> {
    report(format_args!("watch was canceled ({reason})"));
    let empty =
        WatchResponse { header: Some(ResponseHeader::default()), canceled: true, ..WatchResponse::default() };
    show(page, response.unwrap_or(&empty));
    page.flush()
}

/// Returns the first response, and the stream of the later ones.
async fn create(
    channel: Channel,
    request: WatchCreateRequest,
    progress: watch::Receiver<()>,
    bytes_max: usize,
) -> Result<(WatchResponse, Streaming<WatchResponse>), Status> {
    let later =
        WatchStream::from_changes(progress).map(|()| RequestUnion::ProgressRequest(WatchProgressRequest {}));
    let requests = stream::iter([RequestUnion::CreateRequest(request)]).chain(later);
    let mut requests = Request::new(requests.map(|request| WatchRequest { request_union: Some(request) }));
    // A member without a leader then returns an error instead of sending nothing.
    requests.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    let mut service = WatchClient::new(channel).max_decoding_message_size(bytes_max);
    let mut responses = service.watch(requests).await?.into_inner();
    let first = responses.message().await?.ok_or_else(|| Status::unavailable("the stream ended"))?;
    // With this error, the client logs in again.
    if let Some(error) = TOKEN_ERRORS.into_iter().find(|error| first.cancel_reason.ends_with(*error)) {
        return Err(Status::unauthenticated(error));
    }
    Ok((first, responses))
}

async fn execute(command: &[OsString], response: &WatchResponse) -> Result<()> {
    let Some((program, arguments)) = command.split_first() else { return Ok(()) };
    for event in &response.events {
        let pair = event.kv.clone().unwrap_or_default();
        let status = Command::new(program)
            .args(arguments)
            .env("ETCD_WATCH_REVISION", response.header.unwrap_or_default().revision.to_string())
            .env("ETCD_WATCH_EVENT_TYPE", quoted(event.r#type().as_str_name()))
            .env("ETCD_WATCH_KEY", quoted(&pair.key))
            .env("ETCD_WATCH_VALUE", quoted(&pair.value))
            .stdin(Stdio::null())
            .status()
            .await
            .with_context(|| format!("cannot run {}", program.display()))?;
        ensure!(
            status.success(),
            "{} failed at revision {} ({status})",
            program.display(),
            pair.mod_revision
        );
    }
    Ok(())
}

fn show(page: &mut Page, response: &WatchResponse) {
    match page.format() {
        Format::Simple => {}
        Format::Fields => page.header(response.header),
        Format::Json => {
            return page.line(format!(
                r#"{{"Header":{},"Events":{},"CompactRevision":{},"Canceled":{},"Created":false,"CancelReason":{}}}"#,
                json::text(&response.header),
                json::list(&response.events),
                response.compact_revision,
                response.canceled,
                json::text(&response.cancel_reason)
            ));
        }
        _ => {
            return page.encoded(&WatchResponse {
                watch_id: 0,
                cancel_reason: String::new(),
                ..response.clone()
            });
        }
    }
    for event in &response.events {
        match page.format() {
            Format::Simple => page.line(event.r#type().as_str_name()),
            _ => page.field("Type", event.r#type().as_str_name()),
        }
        page.pairs("Prev", event.prev_kv.as_slice());
        page.pairs("", event.kv.as_slice());
    }
}
