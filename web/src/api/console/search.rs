//! The search through keys and values. A request searches one slice and returns a cursor, so the member keeps
//! nothing between requests, and a client cancels a search by not asking again.

use super::{
    endpoint::{Served, page_view},
    json::Base64,
};
use crate::{
    api_error::ApiError,
    backend::{Backend, Consistency},
    limits::permit::WithPermit,
    observe::audit::subject::audited,
    runtime::{sleep_until, timer_now},
    service::{Call, Service},
};
use memchr::memmem::Finder;
use nix::time::{ClockId, clock_gettime};
use quorate_core::{command::RequestError, kv::browse::SearchCursor, machine::View, storage::codec};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{
    num::NonZero,
    sync::LazyLock,
    thread::{self, available_parallelism},
    time::Duration,
};

/// While the member applies writes, all searches together use at most this percentage of its processors.
pub(crate) const SEARCH_CPU_PERCENT: u32 = 5;
/// A thread with this niceness gets a tenth of the time of a competing thread.
const SEARCH_NICENESS: i32 = 10;
/// Finding this number reads files of the control group.
static PROCESSORS: LazyLock<usize> = LazyLock::new(|| available_parallelism().map_or(1, NonZero::get));
/// The format of cursors.
const CURSOR_VERSION: u8 = 1;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SearchRequest {
    text: String,
    #[serde(default)]
    prefix: Base64,
    #[serde(default)]
    in_values: bool,
    cursor: Option<Base64>,
}
// The text is not logged, because it may be a value.
audited!("console/search" SearchRequest: READS, |request, subject| subject.prefix(&request.prefix.0));

pub(super) async fn slice<B: Backend>(service: Service<B>, request: SearchRequest, call: Call) -> Served {
    let SearchRequest { text, prefix, in_values, cursor } = request;
    let cursor = cursor.as_ref().map(decode).transpose()?;
    // A caller waits for its memory before its turn, so that it cannot delay the searches of others. It
    // keeps no view while it waits for the turn.
    let (_, permit) = page_view(&service, &call).await?;
    let mut turn = service.server.limits().search_turn.lock().await;
    if let Some(until) = turn.paused_until {
        sleep_until(until).await;
    }
    let view = service.view(Consistency::Serializable, &call).await?;
    let scope = view.scope(call.context.caller, prefix.0)?;
    let begun = timer_now();
    let search = move |view: &View<B::Reader>| {
        let (slice, cpu) = in_background(|| view.search(&scope, in_values, cursor, &mut finder(&text)))?;
        Ok((slice?, cpu))
    };
    let (slice, cpu) = service.read(view, u64::MAX, &call, search).await?;
    let applied = service.backend.current().applied().index;
    if std::mem::replace(&mut turn.applied, applied) != applied {
        turn.paused_until = Some(begun + period(cpu, *PROCESSORS));
    }
    let matches = slice.matches.into_iter().map(|found| {
        let [key, excerpt, head] = [found.key, found.excerpt, found.head].map(Base64);
        json!({ "key": key, "excerpt": excerpt, "head": head })
    });
    let response = json!({
        "revision": slice.revision,
        "matches": matches.collect::<Value>(),
        "remaining": slice.remaining,
        "cursor": slice.next.as_ref().map(encode),
    });
    Ok(WithPermit { response, permit })
}

/// The time from the start of a slice that used `cpu` to the start of the next one.
fn period(cpu: Duration, processors: usize) -> Duration {
    cpu * 100 / SEARCH_CPU_PERCENT.saturating_mul(u32::try_from(processors).unwrap_or(u32::MAX))
}

/// Runs `work` on a thread with a lower priority than the other threads. Returns the processor time of that
/// thread, too: the elapsed time would include the time of the others.
fn in_background<T: Send>(work: impl FnOnce() -> T + Send) -> Result<(T, Duration), RequestError> {
    let run = || {
        // On Linux, this changes only the calling thread. If it fails, the pause still protects writes.
        let _ = rustix::process::nice(SEARCH_NICENESS);
        let result = work();
        (result, clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("each thread has a clock").into())
    };
    thread::scope(|scope| {
        let spawned = thread::Builder::new().name("search".into()).spawn_scoped(scope, run);
        let joined = spawned.map_err(|_| RequestError::StorageFailed)?.join();
        Ok(joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Finds `text`. If it has no capital letter, it also matches capital letters of ASCII.
fn finder(text: &str) -> impl FnMut(&[u8]) -> Option<usize> {
    let finder = Finder::new(text);
    let ignores_case = !text.bytes().any(|byte| byte.is_ascii_uppercase());
    let mut lowered = Vec::new();
    move |searched| {
        if !ignores_case {
            return finder.find(searched);
        }
        lowered.clear();
        lowered.extend(searched.iter().map(u8::to_ascii_lowercase));
        finder.find(&lowered)
    }
}

fn encode(cursor: &SearchCursor) -> Base64 {
    let mut bytes = Vec::new();
    codec::encode(CURSOR_VERSION, cursor, &mut bytes);
    Base64(bytes.into())
}

fn decode(Base64(bytes): &Base64) -> Result<SearchCursor, ApiError> {
    let invalid =
        |_| ApiError::BadJson("invalid cursor: send the cursor of the last response, or none".into());
    codec::decode(CURSOR_VERSION, bytes, bytes.len()).map(|(cursor, _)| cursor).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_with_capital_letters_must_match_in_case() {
        assert_eq!(finder("web")(b"a WebServer"), Some(2));
        assert_eq!(finder("Web")(b"a webserver"), None);
        assert_eq!(finder("Web")(b"a WebServer"), Some(2));
    }

    #[test]
    fn slices_use_their_share_of_the_processors() {
        assert_eq!(period(Duration::from_millis(10), 2), Duration::from_millis(100));
        assert_eq!(period(Duration::from_millis(10), 50), Duration::from_millis(4));
    }
}
