//! Combines the records of a history: one value for each operation and each watch.

use crate::history::{ClientId, Delivery, Nanos, OpId, Outcome, Record, Request, Response, Watch};
use crate::violation::{Property, Violation};
use std::collections::HashMap;
use std::fmt;

/// The place of a record in the history, which serves as its time: see [`crate::history`].
pub(crate) type Place = usize;
/// An operation with unknown outcome may take effect at any time after its call.
pub(crate) const NEVER: Place = usize::MAX;

#[derive(Debug)]
pub(crate) struct Operation<'a> {
    pub(crate) id: OpId,
    pub(crate) client: ClientId,
    pub(crate) called: Place,
    pub(crate) returned: Place,
    pub(crate) request: &'a Request,
    pub(crate) outcome: &'a Outcome,
}

#[derive(Debug)]
pub(crate) struct WatchRun<'a> {
    pub(crate) id: OpId,
    pub(crate) request: &'a Watch,
    /// When the created response arrived, and its revision.
    pub(crate) created: Option<(Place, i64)>,
    pub(crate) deliveries: Vec<(Place, &'a Delivery)>,
}

impl WatchRun<'_> {
    /// The first revision that the watch must deliver.
    pub(crate) fn start(&self) -> i64 {
        let next = self.created.map_or(i64::MAX, |(_, revision)| revision.saturating_add(1));
        if self.request.start_revision > 0 { self.request.start_revision } else { next }
    }

    /// When the client saw which revision.
    pub(crate) fn sightings(&self) -> impl Iterator<Item = (Place, i64)> {
        let delivered = self.deliveries.iter().filter_map(|(place, delivery)| match delivery {
            Delivery::Events { revision, .. } | Delivery::Progress { revision } => Some((*place, *revision)),
            Delivery::Compacted { .. } | Delivery::Closed => None,
        });
        self.created.into_iter().chain(delivered)
    }
}

#[derive(Debug, Default)]
pub(crate) struct History<'a> {
    pub(crate) operations: Vec<Operation<'a>>,
    /// Operations that have no revision: keepalives, time-to-live requests and accesses to registers.
    pub(crate) aside: Vec<Operation<'a>>,
    pub(crate) watches: Vec<WatchRun<'a>>,
    /// When each client connected to another member or incarnation.
    pub(crate) attached: Vec<(Place, ClientId)>,
    /// For each record, the operation that it calls or returns.
    pub(crate) moments: Vec<Option<usize>>,
}

impl<'a> History<'a> {
    pub(crate) fn gather(records: &'a [Record]) -> Result<Self, Malformed> {
        let mut history = Self { moments: vec![None; records.len()], ..Self::default() };
        let mut known: HashMap<OpId, Slot> = HashMap::new();
        let mut now: Nanos = 0;
        for (place, record) in records.iter().enumerate() {
            let at = record.at();
            if at < now {
                let reason = format!("a record with the time {at} ns follows one with {now} ns");
                return Err(Malformed { place, op: None, reason });
            }
            now = at;
            let malformed =
                |op, what: &str| Malformed { place, op: Some(op), reason: format!("operation {op} {what}") };
            match record {
                Record::Invoke { op, client, request, .. } => {
                    let (id, client, outcome) = (*op, *client, &Outcome::Unknown);
                    let operation =
                        Operation { id, client, called: place, returned: NEVER, request, outcome };
                    let slot = match request {
                        Request::Watch(request) => {
                            history.watches.push(WatchRun {
                                id: *op,
                                request,
                                created: None,
                                deliveries: Vec::new(),
                            });
                            Slot::Watch(history.watches.len() - 1)
                        }
                        Request::LeaseKeepAlive { .. }
                        | Request::LeaseTimeToLive { .. }
                        | Request::Register { .. } => {
                            history.aside.push(operation);
                            Slot::Aside(history.aside.len() - 1)
                        }
                        _ => {
                            history.moments[place] = Some(history.operations.len());
                            history.operations.push(operation);
                            Slot::Operation(history.operations.len() - 1)
                        }
                    };
                    if known.insert(*op, slot).is_some() {
                        return Err(malformed(*op, "was invoked twice"));
                    }
                }
                Record::Return { op, outcome, .. } => match known.get_mut(op) {
                    Some(Slot::Operation(slot)) => {
                        let slot = *slot;
                        known.insert(*op, Slot::Returned);
                        // With an unknown outcome, the operation may still take effect, so it has no return.
                        if *outcome != Outcome::Unknown {
                            let operation = &mut history.operations[slot];
                            (operation.outcome, operation.returned) = (outcome, place);
                            history.moments[place] = Some(slot);
                        }
                    }
                    Some(Slot::Watch(slot)) => {
                        if let Outcome::Ok { response, .. } = outcome {
                            let created = &mut history.watches[*slot].created;
                            if !matches!(response, Response::Watch { .. }) || created.is_some() {
                                return Err(malformed(*op, &format!("is a watch and returned {response}")));
                            }
                            *created = Some((place, response.revision()));
                        }
                    }
                    Some(Slot::Aside(slot)) => {
                        let operation = &mut history.aside[*slot];
                        known.insert(*op, Slot::Returned);
                        if *outcome != Outcome::Unknown {
                            (operation.outcome, operation.returned) = (outcome, place);
                        }
                    }
                    Some(Slot::Returned) => return Err(malformed(*op, "returned twice")),
                    None => return Err(malformed(*op, "returned but was never invoked")),
                },
                Record::Delivered { watch, delivery, .. } => match known.get(watch) {
                    Some(Slot::Watch(slot)) => history.watches[*slot].deliveries.push((place, delivery)),
                    _ => return Err(malformed(*watch, "delivered but was never invoked")),
                },
                Record::Attached { client, .. } => history.attached.push((place, *client)),
                Record::Fault { .. }
                | Record::Healed { .. }
                | Record::Unavailable { .. }
                | Record::Incomplete { .. } => {}
            }
        }
        Ok(history)
    }

    /// The ids of an operation and of the one that it contradicts, and the latter in words.
    pub(crate) fn name(&self, operation: &Operation<'_>, by: Option<usize>) -> (Vec<OpId>, String) {
        match by.map(|index| &self.operations[index]) {
            Some(by) => (vec![operation.id, by.id], by.to_string()),
            None => (vec![operation.id], "the beginning".into()),
        }
    }
}

impl<'a> Operation<'a> {
    pub(crate) const fn response(&self) -> Option<&'a Response> {
        if let Outcome::Ok { response, .. } = self.outcome { Some(response) } else { None }
    }
}

enum Slot {
    Operation(usize),
    Watch(usize),
    Aside(usize),
    Returned,
}

/// A record that does not fit the records before it.
#[derive(Debug)]
pub(crate) struct Malformed {
    pub(crate) place: Place,
    op: Option<OpId>,
    pub(crate) reason: String,
}

impl From<Malformed> for Violation {
    fn from(Malformed { op, reason, .. }: Malformed) -> Self {
        Self::new(Property::WellFormed, op.as_slice(), None, reason)
    }
}

/// An operation in one line.
impl fmt::Display for Operation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (request, outcome) = (short(self.request), short(self.outcome));
        write!(f, "operation {} of client {} ({request} -> {outcome})", self.id, self.client)
    }
}

/// A part of a history in words, shortened.
pub(crate) fn short(part: &impl fmt::Display) -> String {
    const CHARACTERS_MAX: usize = 900;
    let text = part.to_string();
    match text.char_indices().nth(CHARACTERS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}
