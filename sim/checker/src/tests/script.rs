//! Builds histories by hand.

use crate::{
    BUDGET, Entry, Failure, Property, Stats, Step, Violation, Witness, check, history::*, model::Model,
    search,
};

/// Builds a history and its witness with a correct store. Tests add the errors.
#[derive(Default)]
pub(super) struct Script {
    pub(super) records: Vec<Record>,
    pub(super) model: Model,
    pub(super) log: Vec<OpId>,
    pub(super) ops: OpId,
    pub(super) waited_s: u64,
}

impl Script {
    fn now(&self) -> Nanos {
        self.waited_s * 1_000_000_000 + self.records.len() as Nanos
    }

    pub(super) fn call(&mut self, request: Request) -> OpId {
        self.ops += 1;
        let at = self.now();
        self.records.push(Record::Invoke { op: self.ops, client: 1, at, request });
        self.ops
    }

    /// Adds the operation to the log, if it is not there yet.
    pub(super) fn logged(&mut self, op: OpId) {
        let is_logged = |record: &Record| match record {
            Record::Invoke { op: called, request, .. } => *called == op && request.is_logged(),
            _ => false,
        };
        if self.records.iter().any(is_logged) && !self.log.contains(&op) {
            self.log.push(op);
        }
    }

    pub(super) fn answer(&mut self, op: OpId, outcome: Outcome) {
        if let Outcome::Ok { .. } = outcome {
            self.logged(op);
        }
        let at = self.now();
        self.records.push(Record::Return { op, at, outcome });
    }

    pub(super) fn ok(&mut self, op: OpId, response: Response) {
        self.answer(op, Outcome::Ok { response });
    }

    /// One operation from call to return, with the correct response.
    pub(super) fn done(&mut self, request: Request) {
        let op = self.call(request.clone());
        let answer = self.model.apply(&request);
        self.logged(op);
        match answer {
            Ok(response) => self.ok(op, response),
            Err(refused) => self.answer(op, Outcome::Refused(refused)),
        }
    }

    /// A read that returns the state at this revision, even if that is stale or compacted.
    pub(super) fn read_from(&mut self, request: Request, revision: i64) {
        let response = self.model.evaluate(&request, revision, -1).expect("valid").response;
        let op = self.call(request);
        self.ok(op, response);
    }

    /// An operation with unknown outcome. `carried_out`: whether it has an effect.
    pub(super) fn lost(&mut self, request: Request, carried_out: bool) -> OpId {
        let op = self.call(request.clone());
        if carried_out {
            self.model.apply(&request).expect("valid");
            self.logged(op);
        }
        self.answer(op, Outcome::Unknown);
        op
    }

    pub(super) fn watch(&mut self, watch: Watch) -> OpId {
        let op = self.call(Request::Watch(watch));
        self.ok(op, Response::Watch { revision: self.model.revision() });
        op
    }

    pub(super) fn deliver(&mut self, watch: OpId, delivery: Delivery) {
        let at = self.now();
        self.records.push(Record::Delivered { watch, at, delivery });
    }

    pub(super) fn events(&mut self, watch: OpId, events: Vec<Event>) {
        self.deliver(watch, Delivery::Events { revision: self.model.revision(), events });
    }

    pub(super) fn true_events(&self, revision: i64) -> Vec<Event> {
        self.model.events(revision).map(|event| Event { prev_kv: None, ..event }).collect()
    }

    pub(super) fn witness(&self) -> Witness {
        let entries =
            (1..).zip(&self.log).map(|(index, op)| Entry { index, step: Step::Operation(*op) }).collect();
        Witness { entries }
    }

    #[track_caller]
    pub(super) fn breaks(&self, property: Property) -> Violation {
        self.breaks_without_log();
        self.breaks_with_log(property)
    }

    #[track_caller]
    pub(super) fn breaks_with_log(&self, property: Property) -> Violation {
        broken(check(&self.records, &self.witness()), property)
    }

    #[track_caller]
    pub(super) fn holds(&self) -> Stats {
        self.holds_without_log();
        check(&self.records, &self.witness()).expect("valid")
    }

    #[track_caller]
    pub(super) fn holds_without_log(&self) {
        search(&self.records, Store::Exclusive, BUDGET).expect("valid");
    }

    #[track_caller]
    pub(super) fn breaks_without_log(&self) -> Violation {
        match search(&self.records, Store::Exclusive, BUDGET) {
            Err(Failure::Violation(violation)) => violation,
            other => panic!("no violation without the log: {other:?}"),
        }
    }
}

/// The violation of a verdict, which must be one of this property.
#[track_caller]
pub(super) fn broken(verdict: Result<Stats, Violation>, property: Property) -> Violation {
    match verdict {
        Err(violation) if violation.property == property => violation,
        other => panic!("no violation of {property:?}: {other:?}"),
    }
}

pub(super) fn put(key: &str, value: &str) -> Request {
    Request::Put(Put { key: key.into(), value: value.into(), ..Put::default() })
}

pub(super) fn get(key: &str) -> Request {
    Request::Range(Range { keys: Keys::one(key), ..Range::default() })
}

pub(super) fn get_at(key: &str, revision: i64) -> Request {
    Request::Range(Range { keys: Keys::one(key), revision, ..Range::default() })
}

pub(super) fn stale_get(key: &str) -> Request {
    Request::Range(Range { keys: Keys::one(key), serializable: true, ..Range::default() })
}

pub(super) fn delete(key: &str) -> Request {
    Request::DeleteRange(DeleteRange { keys: Keys::one(key), prev_kv: false })
}

/// Three writes to `a` and `b`, the last one to both: revisions 2, 3 and 4.
pub(super) fn three_writes() -> Script {
    let mut script = Script::default();
    script.done(put("a", "first"));
    script.done(put("b", "second"));
    script.done(Request::Txn(Txn { success: vec![put("a", "1"), put("b", "1")], ..Txn::default() }));
    script
}

/// [`three_writes`] and another acknowledged write, which the store then loses.
pub(super) fn lost_write() -> Script {
    let mut script = three_writes();
    let before = script.model.clone();
    script.done(put("a", "lost"));
    script.model = before;
    script
}
