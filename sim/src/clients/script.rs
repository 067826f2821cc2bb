//! The steps of clients as data. They are recorded in one run and replayed in another, where they can be
//! shrunk like faults.

use crate::clients::workload::{Action, ActionResult, Port, Signal};
use crate::engine::clock::Nanos;
use crate::recording::trace::SharedTraceLog;
use serde::{Deserialize, Serialize};
use std::sync::PoisonError;

/// One step of a client: an action that waits for a result, or a signal that does not.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScriptStep {
    pub at_ns: Nanos,
    pub client: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<Signal>,
}

impl ScriptStep {
    /// The member that the step addresses.
    pub const fn member(&self) -> Option<usize> {
        match self.action {
            Some(
                Action::Call { member, .. }
                | Action::Watch { member, .. }
                | Action::V2 { member, .. }
                | Action::Lock { member, .. },
            ) => Some(member),
            _ => None,
        }
    }
}

/// A client that executes recorded steps, each at its time, but not before the previous one has a result.
pub async fn replay(port: Port, steps: Vec<ScriptStep>) {
    for ScriptStep { at_ns, action, signal, .. } in steps {
        // Deliveries of watches in the meantime are ignored.
        while !matches!(
            port.perform(Action::Until(at_ns)).await,
            ActionResult::Slept | ActionResult::Delivery(None)
        ) {}
        port.mailbox.borrow_mut().signals.extend(signal);
        let Some(action) = action else { continue };
        // Watches continue after all other clients have stopped.
        if port.is_stopping() && !matches!(action, Action::Watch { .. }) {
            return;
        }
        let result = port.perform(action).await;
        port.learn(&result);
    }
}

/// Takes the steps that a run has recorded.
pub fn recorded(log: &SharedTraceLog) -> Vec<ScriptStep> {
    let steps = std::mem::take(&mut log.lock().unwrap_or_else(PoisonError::into_inner).steps);
    steps.into_iter().map(|step| serde_json::from_value(step).expect("a recorded step")).collect()
}
