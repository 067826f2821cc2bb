//! The watches of a program on one server, and the events that they received. The order of events must be
//! equal on both servers; their distribution over responses is random.

use super::{
    request::Caller,
    response::{LOST, ResponseText, WATCH},
};
use harness::{prelude::*, watcher::Watcher};
use quorate_web::proto::mvccpb::Event;
use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};
use tokio::time::timeout;

/// ID of the first watch of every stream. It watches a key that is never written, so that the server sends
/// progress even if the program has no watch there.
const ANCHOR: i64 = 1_000_000;
/// Reasons for cancelling a watch after its owner lost the permission, or got a new password.
const NO_RIGHT: [&str; 3] =
    ["etcdserver: permission denied", "etcdserver: user name is empty", "etcdserver: invalid auth token"];
/// Pause between progress requests. The server responds only when all watches have caught up.
const PROGRESS_POLL: Duration = Duration::from_millis(25);
/// How long a stream is read if it sends no progress response, because one of its watches waits for a future
/// revision. etcd updates late watches every 100 ms.
const LISTEN: Duration = Duration::from_millis(300);

/// A stream belongs to the user that opened it.
type StreamName = (usize, Caller);

#[derive(Default, Debug)]
pub struct Watches(BTreeMap<StreamName, OpenStream>);

#[derive(Debug)]
struct OpenStream {
    stream: Watcher,
    /// Start revision of every active watch.
    starts: BTreeMap<i64, i64>,
    received: BTreeMap<i64, Received>,
    /// Watches cancelled by a compaction.
    compacted: BTreeSet<i64>,
    /// Watches that ended because their owner lost the permission to read their keys.
    lost: BTreeSet<i64>,
}

#[derive(Default, Debug)]
struct Received {
    lines: Vec<String>,
    /// Revision of the last event, unless its response is an unfinished fragment.
    complete: Option<i64>,
}

impl Watches {
    pub async fn create(
        &mut self,
        client: &Client,
        stream: StreamName,
        request: WatchCreateRequest,
    ) -> ResponseText {
        let created = async {
            if let Entry::Vacant(vacant) = self.0.entry(stream) {
                let anchor = WatchCreateRequest { watch_id: ANCHOR, ..message::watch("anchor", "") };
                let mut open = OpenStream::new(Watcher::open(client, anchor).await?);
                if !open.read_until(|response| response.created).await?.canceled {
                    open.starts.insert(ANCHOR, 0);
                }
                vacant.insert(open);
            }
            let open = self.0.get_mut(&stream).expect("it was opened");
            let (start, wanted) = (request.start_revision, request.watch_id);
            open.stream.create(request);
            let response = open.read_until(|response| response.created).await?;
            if open.lost.contains(&wanted) || open.lost.contains(&response.watch_id) {
                return Ok(None);
            }
            if !response.canceled {
                open.compacted.remove(&response.watch_id);
                open.starts.insert(response.watch_id, start);
            }
            Ok(Some(response))
        };
        let created = created.await;
        self.format_response(stream, created)
    }

    /// Servers ignore the cancellation of an unknown watch.
    pub async fn cancel(&mut self, stream: StreamName, watch: i64) -> ResponseText {
        let Some(open) = self.0.get_mut(&stream) else { return ResponseText::Success(String::new()) };
        open.stream.cancel(watch);
        if open.lost.contains(&watch) {
            return ResponseText::Success(LOST.into());
        }
        if !open.starts.contains_key(&watch) {
            return ResponseText::Success(String::new());
        }
        let canceled = open.read_until(|response| response.canceled && response.watch_id == watch).await;
        self.format_response(stream, canceled.map(Some))
    }

    fn format_response(
        &mut self,
        stream: StreamName,
        response: Result<Option<WatchResponse>, Status>,
    ) -> ResponseText {
        match response {
            Ok(None) => ResponseText::Success(LOST.into()),
            Ok(Some(response)) => ResponseText::Success(show(&response)),
            Err(status) => {
                self.0.remove(&stream);
                status.into()
            }
        }
    }

    /// Reads until every watch has received all events up to this revision.
    pub async fn settle(&mut self, revision: i64) -> Result<()> {
        for open in self.0.values_mut() {
            if let Err(status) = open.settle(revision).await? {
                let line = ResponseText::from(status).text().to_owned();
                open.received.entry(ANCHOR).or_default().lines.push(line);
            }
        }
        Ok(())
    }

    /// Ends all watches and returns the events that they received.
    pub async fn end(&mut self, revision: i64) -> Result<ResponseText> {
        self.settle(revision).await?;
        let mut text = String::new();
        for ((stream, caller), open) in std::mem::take(&mut self.0) {
            for (watch, received) in open.received {
                text += &format!(
                    "{WATCH}{watch} of stream {stream} by {caller:?}:\n{}\n",
                    received.lines.join("\n")
                );
            }
        }
        Ok(ResponseText::Success(text))
    }
}

impl OpenStream {
    fn new(stream: Watcher) -> Self {
        Self {
            stream,
            starts: BTreeMap::new(),
            received: BTreeMap::new(),
            compacted: BTreeSet::new(),
            lost: BTreeSet::new(),
        }
    }

    /// The inner error is the end of the stream, which is compared like a response.
    async fn settle(&mut self, revision: i64) -> Result<Result<(), Status>> {
        if self.starts.values().any(|start| *start > revision) {
            // There is no response that marks the end of these events.
            let _ = timeout(LISTEN, self.read_until(|_| false)).await;
            return Ok(Ok(()));
        }
        let is_progress = |response: &WatchResponse| {
            let at = response.header.as_ref().map_or(0, |header| header.revision);
            response.watch_id == -1
                && !response.created
                && !response.canceled
                && response.events.is_empty()
                && at >= revision
        };
        eventually("the watches catch up", async || {
            if self.starts.is_empty() {
                // Without a watch, the server sends no progress and no events.
                return Ok(Some(Ok(())));
            }
            self.stream.ask_progress();
            Ok(timeout(PROGRESS_POLL, self.read_until(is_progress)).await.ok().map(|read| read.map(drop)))
        })
        .await
    }

    /// Reads and records responses up to the first that matches.
    async fn read_until(&mut self, is_it: impl Fn(&WatchResponse) -> bool) -> Result<WatchResponse, Status> {
        loop {
            let response = self.stream.next().await?;
            self.take(&response);
            if is_it(&response) {
                return Ok(response);
            }
        }
    }

    fn take(&mut self, response: &WatchResponse) {
        if response.canceled && !response.created && self.compacted.remove(&response.watch_id) {
            return;
        }
        if response.canceled {
            if response.compact_revision > 0 {
                // Difference: "a watch that was cancelled by a compaction". etcd removes the watch only when
                // it is cancelled, and responds again.
                self.compacted.insert(response.watch_id);
                self.stream.cancel(response.watch_id);
            }
            let had_right = self.starts.remove(&response.watch_id).is_some();
            let is_lost = had_right && NO_RIGHT.iter().any(|reason| response.cancel_reason.contains(reason));
            if is_lost {
                self.lost.insert(response.watch_id);
            }
            let line = if is_lost { LOST.into() } else { show(response) };
            self.received.entry(response.watch_id).or_default().lines.push(line);
        }
        let revision = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        let (Some(first), Some(last)) =
            (response.events.first().map(revision), response.events.last().map(revision))
        else {
            return;
        };
        let received = self.received.entry(response.watch_id).or_default();
        if received.complete == Some(first) {
            received.lines.push(format!("revision {first} is split between responses"));
        }
        if response.header.as_ref().is_none_or(|header| header.revision < last) {
            received.lines.push(format!("the header is behind revision {last}"));
        }
        received.complete = (!response.fragment).then_some(last);
        received.lines.extend(response.events.iter().map(|event| format!("{event:?}")));
    }
}

fn show(response: &WatchResponse) -> String {
    let mut response = response.clone();
    response.header.as_mut().into_iter().for_each(super::response::normalise_header);
    format!("{response:?}")
}
