//! The alarms that the committed log has raised, for the models that must know which requests are rejected.

use quorate_core::command::{Alarm, AlarmChange, AlarmKind};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub struct Alarms(BTreeSet<Alarm>);

impl Alarms {
    pub fn apply(&mut self, AlarmChange { alarm, active }: AlarmChange) {
        // Clients see only the public kind, so their requests also replace the kinds that it stands for.
        self.0.retain(|of| *of != alarm && Alarm { kind: of.kind.public(), ..*of } != alarm);
        if active {
            self.0.insert(alarm);
        }
    }

    /// Whether clients see an alarm of this kind.
    pub fn is_raised(&self, kind: AlarmKind) -> bool {
        self.0.iter().any(|alarm| alarm.kind.public() == kind)
    }
}
