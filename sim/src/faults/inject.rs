//! The trait of a fault, and that of the state that it may keep during a run.

use crate::engine::counters::FaultClass;
use crate::engine::text::Text;
use crate::faults::scene::Scene;
use crate::faults::schedule::Schedule;
use crate::member::event::Event;
use crate::setting::outline::Outline;
use std::any::Any;

/// A fault is plain data, so that a schedule can be saved and shrunk. Members are counted from 0. A duration has a name
/// that ends with `ms`, and the shrinking halves it.
#[expect(unused_variables, reason = "the names explain the arguments")]
pub(crate) trait Inject {
    /// The row of `--statistics` that counts the fault.
    const CLASS: FaultClass;

    /// The fault in the words of a report.
    fn describe(&self) -> Text;

    /// Called at the time of the fault.
    fn begin(&self, scene: &mut Scene);

    /// Adds the fault to the schedules of some seeds, see [`Schedule::add_to_some`]. The nemesis itself draws
    /// the faults that it must coordinate with others.
    fn draw(schedule: &mut Schedule) {}

    /// Called before the run begins, for a [`Script`] that must see earlier events.
    fn prepare(&self, scene: &mut Scene) {}

    /// Tells the rest of the simulator what to expect in a run with this fault.
    fn outline(&self, outline: &mut Outline) {}

    /// The member that the fault may put beyond repair.
    fn condemns(&self) -> Option<usize> {
        None
    }

    /// Only for a fault whose class depends on its fields.
    fn class(&self) -> FaultClass {
        Self::CLASS
    }
}

/// The state of a fault that reacts to the events of members, see [`Scene::script`].
pub(crate) trait Script: Any {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event);

    /// All faults end.
    fn on_healed(&mut self) {}

    /// Why the healed cluster has not recovered from the fault yet. It is a violation if this lasts.
    fn unfinished(&self) -> Option<Text> {
        None
    }
}

/// Defines `Fault`, with a variant for each listed type.
macro_rules! faults {
    ($($module:ident::{$($name:ident),+},)+) => {
        $(pub use $module::{$($name),+};)+

        #[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize, derive_more::From)]
        pub enum Fault {
            $($($name($name),)+)+
        }

        const _: () = {
            use $crate::engine::{counters::FaultClass, text::Text};
            use $crate::faults::{inject::Inject as _, scene::Scene, schedule::Schedule};

            /// Each method calls that of [`inject::Inject`].
            impl Fault {
                pub const CLASSES: &[FaultClass] = &[$($($name::CLASS,)+)+];

                pub(crate) fn draw_each(schedule: &mut Schedule) {
                    $($($name::draw(schedule);)+)+
                }

                pub(crate) fn describe(&self) -> Text {
                    match self { $($(Self::$name(fault) => fault.describe(),)+)+ }
                }

                pub(crate) fn begin(&self, scene: &mut Scene) {
                    match self { $($(Self::$name(fault) => fault.begin(scene),)+)+ }
                }

                pub(crate) fn prepare(&self, scene: &mut Scene) {
                    match self { $($(Self::$name(fault) => fault.prepare(scene),)+)+ }
                }

                pub(crate) fn outline(&self, outline: &mut $crate::setting::outline::Outline) {
                    match self { $($(Self::$name(fault) => fault.outline(outline),)+)+ }
                }

                pub(crate) fn condemns(&self) -> Option<usize> {
                    match self { $($(Self::$name(fault) => fault.condemns(),)+)+ }
                }

                pub(crate) fn class(&self) -> FaultClass {
                    match self { $($(Self::$name(fault) => fault.class(),)+)+ }
                }
            }
        };
    };
}
pub(super) use faults;
