//! An operator who sets, changes and removes the quotas of prefixes while the clients write.

use crate::clients::frontend::Frontend;
use crate::clients::logins::Identity;
use crate::clients::operators::Order;
use crate::clients::timer::ClientTimer;
use crate::engine::clock::{MILLISECOND, SECOND};
use crate::setting::phase::Phase;
use quorate_web::proto::quoratepb::Quota;

impl Frontend<'_> {
    /// The limits are near the sizes of the workload. They cover only the shared keys, so locks and probes still work.
    pub(super) fn on_ration(&mut self) {
        if self.world.phase != Phase::Chaos {
            return;
        }
        let world = &mut *self.world;
        let pause = world.rng.between(100 * MILLISECOND, 3 * SECOND);
        world.after(pause, ClientTimer::Ration);
        let Some(member) = world.members.pick_alive(&mut world.rng) else { return };
        let rng = &mut world.rng;
        let mix = world.outline.mix;
        // All keys, ten of them, or one: each lies inside the one before.
        let mut prefix = mix.key(rng.below(24));
        prefix.truncate(*rng.pick(&[1, 1, mix.prefix_bytes + 2, mix.prefix_bytes + 2, usize::MAX]));
        let put_bytes = world.parameters.workload.value_bytes + mix.prefix_bytes as u64;
        let mut limit = |most: u64| rng.permille(500).then(|| rng.below(most));
        let max_bytes = limit(8 * put_bytes);
        let max_keys = limit(12);
        let max_written_bytes = limit(10 * put_bytes);
        let period_seconds = max_written_bytes.map_or(0, |_| rng.between(1, 3) as u32);
        let quota = Quota { prefix: prefix.into(), max_bytes, max_keys, max_written_bytes, period_seconds };
        self.send_order(member, Order::SetQuota(quota), Identity::Root);
    }
}
