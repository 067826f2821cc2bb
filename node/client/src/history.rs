//! Records the transactions of a client for `chaos`, in the format of docs/reference/histories.md.

mod json;

use crate::{
    Client, Error, Keys, Op, Result, Revision, Txn,
    proto::etcdserverpb::{TxnRequest, TxnResponse},
    recipes::PAUSE,
    transport::is_unsent,
};
use serde_json::{Value, json};
use std::{
    fmt,
    io::{self, Write},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Response, Status};

/// A recording of [`Client::record`]. It ends when this value is dropped.
#[derive(Debug)]
#[must_use = "dropping the history ends the recording"]
pub struct History {
    recorder: Recorder,
    _witness: AbortOnDropHandle<()>,
}

impl Client {
    /// Returns a client that writes a history for `chaos` to `file`: each attempt of a read, a write or a transaction,
    /// also those of the recipes, and the changes of all its keys. The writes to the file block, so this is for tests.
    ///
    /// The history must explain each change. So call [`Self::with_prefix`] first, with a prefix that was never used, and
    /// let only the returned client and its clones write there.
    pub async fn record(&self, file: impl Write + Send + 'static) -> Result<(Self, History)> {
        let recorder = Recorder::new(Box::new(file));
        let mut client = self.clone();
        client.recorder = Some(recorder.clone());
        // The checker learns the first revision from this read.
        let mut first = client.repeat(&Txn::of([Op::count(Keys::prefix(""))])).await?;
        if first.take::<1>()[0].count > 0 {
            return Err(Error::Invalid(format!(
                "cannot record a history, because keys with the prefix {:?} exist: choose a new prefix",
                self.prefix()
            )));
        }
        let witness = tokio::spawn(Box::pin(witness(self.clone(), recorder.clone(), first.revision)));
        Ok((client, History { recorder, _witness: AbortOnDropHandle::new(witness) }))
    }
}

impl History {
    /// Ends the recording. Fails if a line could not be written.
    pub fn finish(self) -> io::Result<()> {
        let mut state = self.recorder.state();
        state.error.take().map_or(Ok(()), Err)?;
        state.file.take().map_or(Ok(()), |mut file| file.flush())
    }
}

impl Drop for History {
    fn drop(&mut self) {
        self.recorder.state().file = None;
    }
}

/// Records the changes of all keys. They show which writes without an answer have taken effect, and when leases have
/// ended. Without them, the checker would have to try each possibility.
async fn witness(client: Client, recorder: Recorder, after: Revision) {
    let (keys, mut current) = (Keys::prefix(""), None);
    let mut watch = client.watch(keys.clone(), after);
    loop {
        let start = watch.revision() + 1;
        let Ok(response) = watch.response().await else {
            sleep(PAUSE).await;
            continue;
        };
        let has_ended = response.canceled || response.compact_revision > 0;
        if response.created && !has_ended {
            continue;
        }
        // One watch of the history spans all streams, so the checker also verifies how they continue each other.
        let op = *current.get_or_insert_with(|| {
            let op = recorder.invoke(json::watch(keys.bounds(client.prefix()), start));
            recorder.end(op, json!({ "Ok": { "response": { "Watch": { "revision": after } } } }));
            op
        });
        recorder.add("Delivered", json!({ "watch": op, "delivery": json::delivery(&response) }));
        if has_ended {
            watch.restart(keys.clone(), watch.revision().max(response.compact_revision));
            current = None;
        }
    }
}

/// The order of the lines tells which call ended before another began. So a call is written before it is sent.
#[derive(Clone)]
pub(crate) struct Recorder(Arc<Mutex<State>>);

struct State {
    /// `None` after the end or an error. The lines up to any point are a history, but those around a hole are not.
    file: Option<Box<dyn Write + Send>>,
    error: Option<io::Error>,
    began: Instant,
    calls: u64,
}

impl Recorder {
    fn new(file: Box<dyn Write + Send>) -> Self {
        let mut state = State { file: Some(file), error: None, began: Instant::now(), calls: 0 };
        state.write(&json!({ "History": { "format": 1, "store": "Shared" } }));
        Self(Arc::new(Mutex::new(state)))
    }

    /// Records one attempt. If it is dropped, its outcome stays unknown.
    pub async fn txn(
        &self,
        request: &TxnRequest,
        attempt: impl Future<Output = Result<Response<TxnResponse>, Status>>,
    ) -> Result<Response<TxnResponse>, Status> {
        let op = self.invoke(json::txn(request));
        let answer = attempt.await;
        self.end(
            op,
            match &answer {
                Ok(response) => json!({ "Ok": { "response": json::txn_response(response.get_ref()) } }),
                Err(status) if is_unsent(status) => json!({ "Refused": { "Other": status.message() } }),
                // Even a rejection does not prove more: etcd may apply a write, and then report that it lacks space.
                Err(_) => json!("Unknown"),
            },
        );
        answer
    }

    fn invoke(&self, request: Value) -> u64 {
        let op = {
            let mut state = self.state();
            state.calls += 1;
            state.calls
        };
        self.add("Invoke", json!({ "op": op, "client": 0, "request": request }));
        op
    }

    fn end(&self, op: u64, outcome: Value) {
        self.add("Return", json!({ "op": op, "outcome": outcome }));
    }

    fn add(&self, kind: &str, mut fields: Value) {
        let mut state = self.state();
        fields["at"] = u64::try_from(state.began.elapsed().as_nanos()).unwrap_or(u64::MAX).into();
        state.write(&json!({ kind: fields }));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn write(&mut self, line: &Value) {
        if let Some(Err(error)) =
            self.file.as_mut().map(|file| file.write_all(format!("{line}\n").as_bytes()))
        {
            (self.file, self.error) = (None, Some(error));
        }
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder").finish_non_exhaustive()
    }
}
