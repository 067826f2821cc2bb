//! After the recovery from a lost quorum, a process starts on a copy of the survivor's old data.

use crate::engine::checker::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::text::about;
use crate::faults::scene::Scene;
use crate::member::connections::Connections;
use crate::member::handshake::check_hello;

/// Pause before the copy tries again to connect.
const COPY_PAUSE: Nanos = 2 * SECOND;

/// Every member of the new cluster must reject the copy, each time that it tries to connect.
pub(crate) fn intrude(scene: &mut Scene, copy: Connections) {
    for member in scene.members.alive() {
        match check_hello(scene, member, &copy) {
            Ok(()) => scene.verdict.blame(
                Checker::Membership,
                member,
                "accepts a process with the data from before the recovery",
            ),
            Err(error) => {
                scene.log(|| about!([member], "{member} rejects the old copy: {error}"));
                scene.fault_counters.mattered(FaultClass::LostQuorum);
            }
        }
    }
    scene.after(COPY_PAUSE, move |scene| intrude(scene, copy));
}
