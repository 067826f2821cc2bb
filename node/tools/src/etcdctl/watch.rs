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
        watch::converted,
    },
    failure::{BAD_ARGUMENTS, BAD_INPUT, FAILED, Failure, INTERRUPTED},
    output::report,
};
use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Parser};
use futures::{
    future::LocalBoxFuture,
    stream::{FuturesUnordered, StreamExt as _},
};
use quorate_client::{
    proto::etcdserverpb::WatchCreateRequest,
    transport::{Feed, WatchStream},
};
use quorate_web::proto::etcdserverpb::{ResponseHeader, WatchResponse};
use std::{env, ffi::OsString, process::Stdio, time::Duration};
use tokio::{
    process::Command,
    sync::{mpsc, watch},
    time::sleep,
};

/// The limit for watches of `--interactive`.
const WATCHES_MAX: usize = 1_000;
/// Pause after no member has created the watch in time.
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
    request: WatchCreateRequest,
    command: Vec<OsString>,
    mut progress: watch::Receiver<()>,
) -> Result<()> {
    let (mut page, mut feed) = (Page::new(style), Feed::new(request));
    let open = async |channel: Channel, request: WatchCreateRequest| {
        WatchStream::open(channel, request, client.response_bytes_max()).await
    };
    loop {
        let received = tokio::select! {
            biased;
            Ok(()) = progress.changed(), if feed.is_connected() => {
                feed.request_progress();
                continue;
            }
            received = feed.receive() => received,
        };
        let response = match received {
            Ok(Some(response)) => converted(&response),
            Err(status) => return canceled(&mut page, status.message(), None),
            Ok(None) => {
                match client.call(Effect::Read, feed.request().clone(), &open).await {
                    Ok(stream) => feed.connect(stream),
                    Err(failure)
                        if failure.message.starts_with(TIMED_OUT)
                            && !failure.message.ends_with("no leader") =>
                    {
                        report(format_args!("{failure}; trying again"));
                        sleep(PAUSE).await;
                    }
                    Err(failure) if failure.code == FAILED => {
                        return canceled(&mut page, &failure.message, None);
                    }
                    Err(failure) => bail!(failure),
                }
                continue;
            }
        };
        if response.canceled || response.compact_revision > 0 {
            let compacted = "etcdserver: mvcc: required revision has been compacted";
            let reason = if response.compact_revision > 0 { compacted } else { &response.cancel_reason };
            return canceled(&mut page, reason, Some(&response).filter(|response| !response.created));
        }
        if !response.created {
            if response.events.is_empty() {
                page.line(format!("progress notify: {}", response.header.unwrap_or_default().revision));
            }
            show(&mut page, &response);
            page.flush()?;
            execute(&command, &response).await?;
        }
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
