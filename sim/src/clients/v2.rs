//! Clients of the v2 API that write, read and wait.
//!
//! [`crate::checks::v2`] checks their responses. They are not part of the v3 history.

use crate::clients::workload::{Action, ActionResult, Port};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::randomness::Rng;
use crate::engine::text::Text;
use crate::recording::{v2_words, words};
use crate::setting::mix::Mix;
use bytes::Bytes;
use quorate_checker::history::OpId;
use quorate_core::v2::{
    self, Change, Compare, Condition, Delete, Listing, NodePath, Request, WatchPoint, Write,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

pub const V2_CLIENTS: u32 = 2;
/// Client numbers of v2 clients start here.
const V2_CLIENT_FIRST: u32 = 2_000;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum V2Call {
    Change(Request),
    Get { path: NodePath, recursive: bool, quorum: bool },
    Wait { point: WatchPoint, from: u64 },
}

#[derive(Clone, Debug)]
pub enum Outcome {
    Changed(Result<v2::Event, v2::Error>),
    Got {
        index: u64,
        listing: Result<Listing, v2::Error>,
    },
    Told(Result<v2::Event, v2::Error>),
    /// The request certainly had no effect.
    Refused(String),
    Unknown,
}

impl V2Call {
    pub fn text(&self) -> Text {
        let (Self::Change(Request { path, .. })
        | Self::Get { path, .. }
        | Self::Wait { point: WatchPoint { path, .. }, .. }) = self;
        Text::from(self.to_string()).because_of([path.clone()])
    }
}

impl Display for V2Call {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let below = |recursive: bool| if recursive { " recursively" } else { "" };
        match self {
            Self::Change(request) => f.write_str(&v2_words::request(request)),
            Self::Get { path, recursive, quorum } => {
                let quorum = if *quorum { " with a quorum" } else { "" };
                write!(f, "v2 get {}{}{quorum}", words::quoted(path.or_slash()), below(*recursive))
            }
            Self::Wait { point, from } => {
                write!(
                    f,
                    "v2 wait for {}{} from index {from}",
                    words::quoted(point.path.or_slash()),
                    below(point.recursive)
                )
            }
        }
    }
}

impl Display for Outcome {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Changed(Ok(event)) | Self::Told(Ok(event)) => f.write_str(&v2_words::event(event)),
            Self::Got { index, listing: Ok(listing) } => {
                write!(f, "{} at index {index}", v2_words::listing(listing))
            }
            Self::Changed(Err(error)) | Self::Told(Err(error)) | Self::Got { listing: Err(error), .. } => {
                write!(f, "error {error}")
            }
            Self::Refused(why) => write!(f, "rejected: {why}"),
            Self::Unknown => f.write_str("outcome unknown"),
        }
    }
}

/// An operation from its call on.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) client: usize,
    pub(crate) member: usize,
    pub(crate) incarnation: u64,
    pub(crate) call: V2Call,
    pub(crate) invoked: Nanos,
    /// When the operation was called and when it returned, on a counter that all operations share.
    pub(crate) called: u64,
    pub(crate) ended: Option<(u64, Outcome)>,
    /// The index of the member's tree when the client gave up, if the handler was still waiting.
    pub(crate) waited_through: Option<u64>,
}

/// All operations of v2 clients.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    pub(crate) ops: BTreeMap<OpId, Operation>,
    moments: u64,
}

impl Sessions {
    pub fn next_moment(&mut self) -> u64 {
        self.moments += 1;
        self.moments
    }
}

/// Whether a v2 client sent this operation.
pub(crate) const fn is_op(op: OpId) -> bool {
    let name = op / 1_000_000;
    name >= V2_CLIENT_FIRST as u64 && name < (V2_CLIENT_FIRST + V2_CLIENTS) as u64
}

fn some_path(mix: Mix, rng: &mut Rng) -> NodePath {
    let paths = ["/a", "/a/b", "/a/b/c", "/a-b", "/q", "/q/_h", "/_h/x", "/"];
    // The pattern of guests, `/*`, does not always match the root.
    let paths = &paths[..paths.len() - usize::from(mix.v2_users)];
    NodePath::parse(rng.pick::<&str>(paths)).expect("a clean path")
}

/// `seen`: a value that the node had, for compares.
fn some_change(op: OpId, known: u64, seen: Option<&Bytes>, rng: &mut Rng) -> Change {
    let compare = |rng: &mut Rng| {
        let value = seen.filter(|value| !value.is_empty() && rng.permille(700)).cloned();
        let has_index = value.is_none() || rng.permille(300);
        Compare { value, modified: has_index.then(|| known.saturating_sub(rng.below(3)).max(1)) }
    };
    if rng.permille(150) {
        let compare = rng.permille(300).then(|| compare(rng));
        return Change::Delete(Delete {
            directory: rng.permille(300),
            recursive: rng.permille(300),
            compare,
        });
    }
    let refresh = rng.permille(100);
    let condition = match rng.below(10) {
        0..=3 => Condition::Set,
        4 | 5 => Condition::Create,
        6 => Condition::CreateInOrder,
        7 => Condition::Update,
        _ => Condition::CompareAndSwap(compare(rng)),
    };
    let value = if refresh { String::new() } else { op.to_string() };
    let ttl_s = (refresh || rng.permille(250)).then(|| rng.below(4));
    Change::Write(Write { value: value.into(), is_directory: rng.permille(150), ttl_s, refresh, condition })
}

/// A v2 client that writes, reads and waits until the run stops it.
pub async fn operate_v2(port: Port, mut rng: Rng, mix: Mix) {
    let mut member = rng.below(port.members() as u64) as usize;
    let mut known = 1;
    let mut values: BTreeMap<NodePath, Bytes> = BTreeMap::new();
    port.sleep(rng.below(SECOND)).await;
    for number in 1.. {
        if port.is_stopping() {
            return;
        }
        let op = u64::from(V2_CLIENT_FIRST + port.v2_number()) * 1_000_000 + number;
        let call = match rng.below(10) {
            0..=5 => {
                // Sometimes uses a name that the server is about to generate for an in-order node.
                let next = rng
                    .permille(100)
                    .then(|| NodePath::parse(&format!("/q/{:020}", known + 1 + rng.below(3))));
                let path = next.map_or_else(|| some_path(mix, &mut rng), |next| next.expect("a clean path"));
                let change =
                    some_change(op, known, values.get(&path).filter(|_| mix.rare_requests), &mut rng);
                V2Call::Change(Request { path, change })
            }
            6..=8 => V2Call::Get {
                path: some_path(mix, &mut rng),
                recursive: rng.permille(500),
                quorum: rng.permille(500),
            },
            _ => {
                let from = if rng.permille(500) { 0 } else { known.saturating_sub(rng.below(4)).max(1) };
                V2Call::Wait {
                    point: WatchPoint { path: some_path(mix, &mut rng), recursive: rng.permille(500) },
                    from,
                }
            }
        };
        let ActionResult::V2(outcome) = port.perform(Action::V2 { member, op, call }).await else {
            unreachable!("a v2 request was asked")
        };
        let failed = matches!(outcome, Outcome::Refused(_) | Outcome::Unknown);
        match outcome {
            Outcome::Changed(Ok(event)) | Outcome::Told(Ok(event)) => {
                known = known.max(event.index);
                values.insert(event.node.path, event.node.value.unwrap_or_default());
            }
            Outcome::Got { index, .. } => known = known.max(index),
            Outcome::Changed(Err(_)) | Outcome::Told(Err(_)) | Outcome::Refused(_) | Outcome::Unknown => {}
        }
        if failed || rng.permille(50) {
            member = rng.below(port.members() as u64) as usize;
        }
        port.sleep(if failed { 150 * MILLISECOND } else { rng.long_tail(5 * MILLISECOND, SECOND) }).await;
    }
}
