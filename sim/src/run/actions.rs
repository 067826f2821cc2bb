//! Executes the actions of faults.

use crate::checks::inspection::inspect;
use crate::clients::workload::CLIENTS;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::text::about;
use crate::faults::scene::Action;
use crate::member::host::HostFaults;
use crate::member::hosts::Hosts;
use crate::member::members::index_of;
use crate::member::timer::HostTimer;
use crate::member::world::World;
use crate::run::rooms::Rooms;
use quorate_core::member::LogInput;

/// For this time after a compaction, rejected reads and watches count as its effect.
const COMPACTION_MATTERS: Nanos = 5 * SECOND;

pub(super) fn execute(rooms: &mut Rooms, world: &mut World, actions: Vec<Action>) {
    for action in actions {
        if disturbs(&action) {
            world.disturbed_at = world.now;
        }
        match action {
            Action::Kill { member, delay: None, down } => Hosts::new(world, rooms).kill(member, Some(down)),
            Action::Kill { member, delay: Some(delay), down } => world.kill_after(member, delay, down),
            Action::Lose { member, why } => {
                Hosts::new(world, rooms).kill(member, None);
                world.lose(member, why);
            }
            Action::Start { member, delay } => world.restart_after(member, delay),
            Action::Join(member, place) => Hosts::new(world, rooms).on_accepted(member, *place),
            Action::CutPower { member, down } => {
                Hosts::new(world, rooms).end_process(member, true, Some(down))
            }
            Action::AddHost => drop(world.add_host()),
            Action::Change { member, class, change } => {
                if let (true, Some(class)) = (change(&mut world.members[member]), class) {
                    world.fault_counters.mattered(class);
                }
            }
            Action::Wipe(member) => Hosts::new(world, rooms).wipe(member),
            Action::Drift { member, ppm } => world.set_drift(member, ppm),
            Action::Rot { member, key, rot, flipped } => {
                flipped.set(
                    world.members[member]
                        .process
                        .as_mut()
                        .is_some_and(|process| process.state.rot(&key, rot)),
                );
                if flipped.get() {
                    world.log(|| about!([member], "a bit flips in the memory of {member}"));
                    world.members[member].diverged = true;
                    world.members.damage.any = true;
                }
            }
            Action::Plan(member, job) => world.plan(member, 0, job),
            Action::Disturb(disturbance) => world.network.disturb(disturbance),
            Action::Reconnect(id) => world.network.remove_disturbance(id),
            Action::CloseConnections(member) => world.close_connections(member),
            // A dropped message stays dropped.
            Action::Intercept(_) if matches!(world.intercepted, Some(None)) => {}
            Action::Intercept(envelope) => world.intercepted = Some(envelope),
            Action::Deliver(envelope) => {
                world.after(0, HostTimer::Arrive { to: index_of(envelope.to), envelope })
            }
            Action::Submit(member, body) => world.send_internal_request(member, body),
            Action::Request { member, op, body } => _ = world.submit(member, Some(op), None, body),
            Action::Recover(member) => Hosts::new(world, rooms).recover(member),
            Action::Resume(member) => Hosts::new(world, rooms).resume(member),
            Action::ChangeBuckets(change) => change(&mut world.buckets),
            Action::End => world.done = true,
            Action::Order { member, op, order } => {
                rooms.with_clients(world, |clients| clients.order(member, op, order))
            }
            Action::Put { member, key } => _ = rooms.clients.sessions.put_as_world(world, member, key),
            Action::Read(member) => rooms.clients.sessions.read_as_world(world, member),
            Action::StallDisks { until } => world.stalled_until = world.stalled_until.max(until),
            Action::Compact { times } => {
                rooms.clients.sessions.compaction_until = world.now + COMPACTION_MATTERS;
                for _ in 0..times {
                    let client = world.rng.below(u64::from(CLIENTS)) as usize;
                    rooms.clients.all[client].port.mailbox.borrow_mut().compactions += 1;
                }
            }
            Action::StopServing(member) => rooms.with_clients(world, |clients| clients.stop_serving(member)),
            Action::Receive(member, envelope) => world.send_to_log_half(member, LogInput::Peer(envelope)),
            Action::Inspect(member) => inspect(world, member),
            Action::Continue { delay: None, step } => rooms.play(world, step.item, step.run),
            Action::Continue { delay: Some(delay), step } => world.after(delay, step),
        }
    }
}

/// Whether the action may cost the cluster its leader.
const fn disturbs(action: &Action) -> bool {
    use Action::{Compact, Continue, Inspect, Put, Read, StallDisks};
    !matches!(
        action,
        Compact { .. } | Continue { .. } | Inspect(_) | Put { .. } | Read(_) | StallDisks { .. }
    )
}

/// Ends all faults and restarts every member that can run.
pub(super) fn heal(rooms: &mut Rooms, world: &mut World) {
    world.log(|| "all faults are healed");
    world.disturbed_at = world.now;
    world.network.remove_disturbances();
    rooms.faults.on_healed();
    for member in 0..world.members.len() {
        let host = &mut world.members[member];
        host.faults = HostFaults::default();
        host.store.fail_read(0);
        host.clock.end_strobe();
        host.paused = 0;
        if host.store.has_rot() {
            // The operator restarts the member, which then checks everything that it has stored.
            host.store.is_suspect = true;
            Hosts::new(world, rooms).kill(member, None);
        }
        world.set_drift(member, 0);
        if world.members[member].process.is_none() && world.members.is_member(member) {
            world.restart_after(member, MILLISECOND);
        }
    }
}
