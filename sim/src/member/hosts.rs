//! Runs the hosts of a world. Each thread and duty of a host has a file of its own in this folder.

use crate::member::event::{Event, Listener};
use crate::member::members::index_of;
use crate::member::timer::{HostTimer, Job};
use crate::member::world::World;
use quorate_core::member::StateInput;

pub(crate) struct Hosts<'a> {
    pub(super) world: &'a mut World,
    listener: &'a mut dyn Listener,
}

impl<'a> Hosts<'a> {
    pub fn new(world: &'a mut World, listener: &'a mut dyn Listener) -> Self {
        Self { world, listener }
    }

    pub(super) fn emit(&mut self, member: usize, event: &Event) {
        self.listener.on_event(self.world, member, event);
    }

    pub fn on_timer(&mut self, timer: HostTimer) {
        match timer {
            HostTimer::Arrive { to, envelope } => self.on_arrive(to, index_of(envelope.from), envelope),
            HostTimer::Packet(packet) => self.on_packet(&packet),
            HostTimer::Job { member, job, .. } => self.on_job(member, job),
            HostTimer::Die { member, incarnation, .. } | HostTimer::Restart { member, incarnation }
                if self.world.members[member].incarnation != incarnation => {}
            HostTimer::Die { member, down, .. } => self.kill(member, Some(down)),
            HostTimer::Restart { member, .. } => self.start(member),
        }
    }

    fn on_job(&mut self, member: usize, job: Job) {
        match job {
            Job::Dial => {
                self.measure_disk(member);
                self.on_dial(member);
            }
            Job::PeerClosed { host, peer } => self.on_peer_closed(member, host, peer),
            Job::EndInquiry => self.end_inquiry(member),
            Job::RequestPlace { of } => self.on_place_request(member, of),
            Job::GiveUpJoining => self.on_give_up_joining(member),
            Job::RunLog => self.take_log_turn(member),
            Job::LogEffects => self.on_log_effects(member),
            Job::RunState => self.take_state_turn(member),
            Job::StateEffects => self.on_state_effects(member),
            Job::Wake { half } => self.on_wake(member, half),
            Job::DiskDone => self.on_disk_done(member),
            Job::StoreDone => self.on_store_done(member),
            Job::LogRead { segment, offset, length } => self.on_log_read(member, segment, offset, length),
            Job::ReadChunk { read } => {
                self.world.send_to_state_half(member, StateInput::ChunkRead(read.run()))
            }
            Job::CheckRemoval => self.on_removal_check(member),
            Job::GetReady => self.get_ready(member),
            Job::Apply => self.apply(member),
            Job::BackUp => self.back_up(member),
            Job::MeasureDisk => self.measure_small_disk(member),
        }
    }
}
