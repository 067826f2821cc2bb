//! The operator of a story. A story is a future, and each of its `await`s is a step of the fault.
//!
//! Some guards hold only while a peer answers, and some checks have a deadline. So the operator decides when other
//! faults strike: the power fails while it starts members, and disks, links and processes fail before it waits for service.

use super::writers::Writers;
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::text::{Text, about};
use crate::faults::scene::{Action, Scene};
use crate::faults::starts::Cuts;
use crate::faults::{Duplicate, Fault, FsyncError, Kill, Loss, OneWay, Reorder, SlowDisk, Symmetric};
use crate::member::bucket::Buckets;
use crate::member::flags::Flags;
use crate::member::host::{HostFaults, Member};
use crate::member::members::peer_urls;
use crate::member::volume::Volume;
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_core::types::MemberId;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use tokio::sync::oneshot;

/// The unit of all waits: a tenth of an election timeout.
pub(super) const TICK: Nanos = 20 * MILLISECOND;
/// The longest wait for a condition: 150 election timeouts.
const PATIENCE_TICKS: u64 = 1_500;
/// In how many of a thousand starts of some members the power fails, for how long, and after at most how many steps.
const CUT_PERMILLE: u64 = 250;
const CUT_TICKS: u64 = 50;
const CUT_STEPS_MAX: u64 = 10;
/// How many of a thousand waits for service begin with another fault, and its longest duration.
const TROUBLE_PERMILLE: u64 = 300;
const TROUBLE_MS_MAX: u64 = 600;
/// After this time, a process that a fault has ended runs again, and no late message is in flight.
const AFTERMATH_TICKS: u64 = 10;
/// The wall clocks are moved to the year 2030, because the revisions after a restore count from 2025.
const WALL_STEP_MS: i64 = 200_000_000_000;

pub(super) type Checked<T = ()> = Result<T, (Checker, Text)>;

/// The work of a step, and the time until the next.
type Cue = (Box<dyn FnOnce(&mut Scene)>, Nanos);

#[derive(Clone, Default)]
pub(super) struct Stage(Rc<Cell<Option<Cue>>>);

/// The flags that all members of a cluster share, and the owner of its clients.
#[derive(Clone, Copy)]
pub(super) struct Cluster {
    pub tenant: &'static str,
    pub token: u64,
    /// One letter for each member.
    pub names: &'static str,
    /// The address of the first member. The others follow.
    pub address: u64,
}

impl Stage {
    /// The world ends with the story.
    pub fn play(scene: &mut Scene, story: impl AsyncFnOnce(Self) -> Checked + 'static) {
        for member in 0..scene.members.len() {
            scene.change(member, |host| host.clock.step_wall(WALL_STEP_MS));
        }
        let stage = Self::default();
        stage.clone().step(scene, story(stage).boxed_local());
    }

    fn step(self, scene: &mut Scene, mut story: LocalBoxFuture<'static, Checked>) {
        if let Some(end) = (&mut story).now_or_never() {
            end.unwrap_or_else(|(checker, text)| scene.verdict.report(checker, text));
            return scene.act(Action::End);
        }
        let (work, delay) = self.0.take().expect("a story waits only for its stage");
        work(scene);
        scene.after(delay, |scene| self.step(scene, story));
    }

    /// Does the work, and returns after the delay.
    pub async fn cue<T: 'static>(&self, delay: Nanos, work: impl FnOnce(&mut Scene) -> T + 'static) -> T {
        let (sender, result) = oneshot::channel();
        self.0.set(Some((Box::new(|scene| drop(sender.send(work(scene)))), delay)));
        result.await.expect("the stage does the work before the next step")
    }

    /// Returns after the actions of `work` are executed.
    pub async fn with<T: 'static>(&self, work: impl FnOnce(&mut Scene) -> T + 'static) -> T {
        self.cue(0, work).await
    }

    pub async fn look<T: 'static>(&self, at: usize, read: impl FnOnce(&Member) -> T + 'static) -> T {
        self.with(move |scene| read(&scene.members[at])).await
    }

    pub async fn change(&self, hosts: &[usize], change: impl Fn(&mut Member) + Clone + 'static) {
        let hosts = hosts.to_vec();
        self.with(move |scene| hosts.into_iter().for_each(|at| scene.change(at, change.clone()))).await;
    }

    pub async fn change_buckets(&self, change: impl FnOnce(&mut Buckets) + 'static) {
        self.with(|scene| scene.act(Action::ChangeBuckets(Box::new(change)))).await;
    }

    pub async fn chance(&self, permille: u64) -> bool {
        self.with(move |scene| scene.rng.permille(permille)).await
    }

    pub async fn pick<T: Copy + 'static>(&self, from: &[T]) -> T {
        let count = from.len() as u64;
        from[self.with(move |scene| scene.rng.below(count)).await as usize]
    }

    pub async fn pass(&self, ticks: u64) {
        self.cue(ticks * TICK, |_| {}).await;
    }

    /// Waits for less than this many ticks.
    pub async fn pass_below(&self, ticks: u64) {
        self.pass(self.with(move |scene| scene.rng.below(ticks)).await).await;
    }

    pub async fn until(
        &self,
        wish: impl Into<Text>,
        holds: impl Fn(&Scene) -> bool + Clone + 'static,
    ) -> Checked {
        self.within(PATIENCE_TICKS, wish, holds).await
    }

    pub async fn within(
        &self,
        ticks: u64,
        wish: impl Into<Text>,
        holds: impl Fn(&Scene) -> bool + Clone + 'static,
    ) -> Checked {
        for _ in 0..ticks {
            let holds = holds.clone();
            if self.with(move |scene| holds(scene)).await {
                return Ok(());
            }
            self.pass(1).await;
        }
        Err((Checker::Liveness, wish.into().after("it never happens that ")))
    }

    /// Gives empty disks and the flags of a new cluster to the hosts from `first` on, and returns them.
    pub async fn plan(&self, first: usize, Cluster { tenant, token, names, address }: Cluster) -> Vec<usize> {
        let members = || names.chars().map(String::from).zip((address..).map(MemberId));
        let listed = BTreeMap::from_iter(members().map(|(name, address)| (name, peer_urls(address, 0))));
        for (at, (name, address)) in (first..).zip(members()) {
            let flags = Flags { name, listed: listed.clone(), token, auto_join: true, ..Flags::default() };
            self.mount(at, Volume::default()).await;
            self.change(&[at], move |host| {
                (host.flags, host.address, host.tenant) = (flags.clone(), address, tenant);
                host.names_members = true;
            })
            .await;
        }
        Vec::from_iter(first..first + names.len())
    }

    /// Starts the hosts, in a random order and with pauses.
    pub async fn start(&self, hosts: &[usize]) {
        let cuts_until = self.with(cut_power).await;
        let mut waiting = hosts.to_vec();
        while !waiting.is_empty() {
            let at = self.pick(&waiting).await;
            waiting.retain(|other| *other != at);
            let start = move |scene: &mut Scene| {
                scene.log(|| about!([at], "the operator starts {at}"));
                scene.change(at, |host| host.lost = false);
                scene.start_after(at, 0);
                scene.rng.long_tail(1, 30)
            };
            self.pass(self.with(start).await).await;
        }
        if let Some(until) = cuts_until {
            self.pass(self.with(move |scene| until.saturating_sub(scene.now)).await / TICK + AFTERMATH_TICKS)
                .await;
        }
    }

    pub async fn stop(&self, hosts: &[usize]) {
        let hosts = hosts.to_vec();
        let stop = |member| Action::Lose { member, why: "the operator kills it" };
        let stop_all = move |scene: &mut Scene| {
            let members = &scene.world.members;
            hosts.into_iter().filter(|at| !members[*at].lost).for_each(|at| scene.act(stop(at)));
        };
        self.with(stop_all).await;
    }

    /// Stops a host and exchanges its disk.
    pub async fn mount(&self, at: usize, volume: Volume) -> Volume {
        self.stop(&[at]).await;
        self.with(move |scene| {
            scene.log(|| about!([at], "{at} gets a disk with {} keys", volume.keys.len()));
            scene.change(at, |host| host.mount(volume));
            scene.members[at].volume()
        })
        .await
    }

    pub async fn restart_on(&self, at: usize, volume: Volume) {
        self.mount(at, volume).await;
        self.start(&[at]).await;
    }

    /// Waits until each host has acknowledged a put that has begun after this call.
    pub async fn serve(&self, hosts: &[usize]) -> Checked {
        self.trouble(hosts).await;
        let since = self.with(|scene| scene.now).await;
        for &at in hosts {
            let serves = move |scene: &Scene| scene.script::<Writers>().has_served(at, since);
            self.until(about!([at], "{at} serves"), serves).await?;
        }
        Ok(())
    }

    /// Sometimes, an ordinary fault strikes one of the hosts. Returns after its end.
    pub async fn trouble(&self, hosts: &[usize]) {
        if !self.chance(TROUBLE_PERMILLE).await {
            return;
        }
        let member = self.pick(hosts).await;
        let ms = self.with(move |scene| strike(scene, member)).await;
        self.pass(ms * MILLISECOND / TICK + 1).await;
        self.change(&[member], |host| host.faults = HostFaults::default()).await;
        self.pass(AFTERMATH_TICKS).await;
    }
}

/// Sometimes, lets the power fail in all starts from now until the returned time.
fn cut_power(scene: &mut Scene) -> Option<Nanos> {
    let (until, steps) = (scene.now + CUT_TICKS * TICK, scene.rng.below(CUT_STEPS_MAX));
    scene.rng.permille(CUT_PERMILLE).then(|| {
        scene.script::<Cuts>().begin(until, steps);
        until
    })
}

/// Begins a fault, and returns its duration in milliseconds.
fn strike(scene: &mut Scene, member: usize) -> u64 {
    let (ms, down_ms, half) =
        (scene.rng.between(100, TROUBLE_MS_MAX), scene.rng.between(1, 100), scene.rng.permille(500));
    let faults: [Fault; 8] = [
        Kill { member, down_ms, at_write: half }.into(),
        FsyncError { member, down_ms }.into(),
        SlowDisk { member, sync_ms: 100, ms }.into(),
        Symmetric { side: 1 << member, ms }.into(),
        OneWay { member, inbound: half, ms }.into(),
        Loss { permille: 200, ms }.into(),
        Duplicate { permille: 200, ms }.into(),
        Reorder { permille: 200, spread_ms: 100, ms }.into(),
    ];
    let fault = *scene.rng.pick(&faults);
    scene.log(|| fault.describe().after("fault: "));
    scene.fault_counters.fired(fault.class());
    fault.begin(scene);
    ms
}
