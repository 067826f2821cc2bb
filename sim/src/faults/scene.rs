//! A fault reads the world through a scene, and leaves its actions there.

use crate::clients::operators::Order;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::counters::FaultClass;
use crate::engine::network::{Disturbance, Links};
use crate::engine::nodes::Timed;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::text::Text;
use crate::faults::inject::Script;
use crate::member::bucket::Buckets;
use crate::member::event::Event;
use crate::member::host::Member;
use crate::member::members::peer_urls;
use crate::member::timer::Job;
use crate::member::world::World;
use crate::setting::phase::Phase;
use quorate_checker::history::OpId;
use quorate_core::cluster::joining::Place;
use quorate_core::consensus::Envelope;
use quorate_core::machine::MemoryRot;
use quorate_core::member::Body;
use quorate_core::types::MemberId;
use std::any::{Any, TypeId};
use std::cell::{Cell, OnceCell, RefCell, RefMut};
use std::fmt;
use std::rc::Rc;

/// The maximum number of types that implement [`Script`].
const SCRIPTS_MAX: usize = 32;

/// The run executes the actions of a fault in their order.
pub(crate) enum Action {
    /// Kills the process after `delay`, or at once (`None`). The next one starts `down` later.
    Kill {
        member: usize,
        delay: Option<Nanos>,
        down: Nanos,
    },
    /// The power fails at once. The next process starts `down` later.
    CutPower {
        member: usize,
        down: Nanos,
    },
    /// Kills the process for good.
    Lose {
        member: usize,
        why: &'static str,
    },
    Start {
        member: usize,
        delay: Nanos,
    },
    /// A cluster has accepted the application of this process.
    Join(usize, Box<Place>),
    AddHost,
    /// Changes a disk, a clock or a setting of a host. The class has mattered if the change returns true.
    Change {
        member: usize,
        class: Option<FaultClass>,
        change: Box<dyn FnOnce(&mut Member) -> bool>,
    },
    Wipe(usize),
    Drift {
        member: usize,
        ppm: i64,
    },
    /// Flips a bit in memory if the member has the key there.
    Rot {
        member: usize,
        key: Vec<u8>,
        rot: MemoryRot,
        flipped: Rc<Cell<bool>>,
    },
    Plan(usize, Job),
    Disturb(Disturbance),
    /// Ends the disturbance with this id.
    Reconnect(u64),
    /// The other members notice that the connections of this one are closed.
    CloseConnections(usize),
    /// A running member gets a message that no peer has just sent.
    Receive(usize, Envelope),
    /// The handlers of a running member learn that it is about to stop.
    StopServing(usize),
    /// Replaces or drops the message of [`Event::Leaving`].
    Intercept(Option<Envelope>),
    Deliver(Envelope),
    /// Sends a request directly to a log half, and ignores the response.
    Submit(usize, Body),
    /// As `Submit`. The fault reads the response in [`Event::Answered`].
    Request {
        member: usize,
        op: OpId,
        body: Body,
    },
    /// `quorate recover --yes` on the data of a stopped member.
    Recover(usize),
    /// See [`crate::member::memory`].
    Resume(usize),
    ChangeBuckets(Box<dyn FnOnce(&mut Buckets)>),
    /// The world has no further purpose.
    End,
    /// Sends the request of an operator.
    Order {
        member: usize,
        op: OpId,
        order: Order,
    },
    /// Sends a request that is a part of the history.
    Put {
        member: usize,
        key: Vec<u8>,
    },
    Read(usize),
    /// No sync of any member that begins before this time ends before it.
    StallDisks {
        until: Nanos,
    },
    /// Lets clients compact to the newest revision.
    Compact {
        times: u64,
    },
    /// See [`crate::checks::inspection`].
    Inspect(usize),
    /// Continues the fault after `delay`, or as soon as its earlier actions are executed (`None`).
    Continue {
        delay: Option<Nanos>,
        step: Step,
    },
}

/// A later part of the fault with the number `item`.
pub(crate) struct Step {
    pub item: usize,
    pub run: Box<dyn FnOnce(&mut Scene)>,
}

impl Timed for Step {}

impl fmt::Debug for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a step of fault {}", self.item)
    }
}

type Scripts = [OnceCell<(TypeId, RefCell<Box<dyn Script>>)>; SCRIPTS_MAX];

/// The state of all faults of a run.
pub(crate) struct Faults {
    pub rng: Rng,
    scripts: Scripts,
}

impl Faults {
    pub fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed, Purpose::Faults, 0), scripts: Scripts::default() }
    }

    /// Runs a part of the fault with the number `item`, and returns its actions.
    pub fn play(&mut self, world: &World, item: usize, part: impl FnOnce(&mut Scene)) -> Vec<Action> {
        let mut scene = Scene {
            world,
            rng: &mut self.rng,
            item,
            scripts: &self.scripts,
            added_hosts: 0,
            actions: Vec::new(),
        };
        part(&mut scene);
        scene.actions
    }

    pub fn on_event(&mut self, world: &World, member: usize, event: &Event) -> Vec<Action> {
        self.play(world, 0, |scene| {
            each(scene.scripts).for_each(|mut script| script.on_event(scene, member, event))
        })
    }

    pub fn on_healed(&mut self) {
        each(&self.scripts).for_each(|mut script| script.on_healed());
    }

    pub fn unfinished(&self) -> Option<Text> {
        each(&self.scripts).find_map(|script| script.unfinished())
    }

    pub fn script<T: Script + Default>(&self) -> RefMut<'_, T> {
        script(&self.scripts)
    }
}

fn each(scripts: &Scripts) -> impl Iterator<Item = RefMut<'_, Box<dyn Script>>> {
    scripts.iter().map_while(OnceCell::get).map(|(_, script)| script.borrow_mut())
}

fn script<T: Script + Default>(scripts: &Scripts) -> RefMut<'_, T> {
    let mut slots = scripts
        .iter()
        .map(|slot| slot.get_or_init(|| (TypeId::of::<T>(), RefCell::new(Box::<T>::default()))));
    let (_, script) =
        slots.find(|(id, _)| *id == TypeId::of::<T>()).expect("there are at most SCRIPTS_MAX scripts");
    RefMut::map(script.borrow_mut(), |script| {
        (script.as_mut() as &mut dyn Any).downcast_mut().expect("it has this type")
    })
}

/// The world does not change while a fault has its scene. To see the results of actions, use [`Self::then`].
#[derive(derive_more::Deref)]
pub(crate) struct Scene<'a> {
    #[deref(forward)]
    pub world: &'a World,
    pub rng: &'a mut Rng,
    /// The number of the fault in the schedule. It is also the id of its disturbance of the network.
    pub item: usize,
    scripts: &'a Scripts,
    added_hosts: usize,
    actions: Vec<Action>,
}

impl<'a> Scene<'a> {
    pub fn act(&mut self, action: Action) {
        self.actions.push(action);
    }

    /// The one script of this type. From its first use on, it gets the events of all members.
    pub fn script<T: Script + Default>(&self) -> RefMut<'a, T> {
        script(self.scripts)
    }

    pub fn then(&mut self, run: impl FnOnce(&mut Scene) + 'static) {
        self.act(Action::Continue { delay: None, step: Step { item: self.item, run: Box::new(run) } });
    }

    pub fn after(&mut self, delay: Nanos, run: impl FnOnce(&mut Scene) + 'static) {
        self.act(Action::Continue { delay: Some(delay), step: Step { item: self.item, run: Box::new(run) } });
    }

    /// Continues after `ms`, unless all faults are healed by then.
    pub fn end_after(&mut self, ms: u64, end: impl FnOnce(&mut Scene) + 'static) {
        self.after(ms * MILLISECOND, |scene| {
            if scene.phase == Phase::Chaos {
                end(scene);
            }
        });
    }

    pub fn mattered_if(&self, class: FaultClass, has_mattered: bool) {
        self.fault_counters.mattered_if(class, has_mattered);
    }

    pub fn kill(&mut self, member: usize, down: Nanos) {
        self.act(Action::Kill { member, delay: None, down });
    }

    pub fn kill_after(&mut self, member: usize, delay: Nanos, down: Nanos) {
        self.act(Action::Kill { member, delay: Some(delay), down });
    }

    pub fn start_after(&mut self, member: usize, delay: Nanos) {
        self.act(Action::Start { member, delay });
    }

    /// Returns the id and the peer URLs that the host will have.
    pub fn add_host(&mut self) -> (MemberId, Vec<String>) {
        self.act(Action::AddHost);
        self.added_hosts += 1;
        let id = MemberId((self.members.len() + self.added_hosts) as u64);
        (id, peer_urls(id, 0))
    }

    pub fn change(&mut self, member: usize, change: impl FnOnce(&mut Member) + 'static) {
        let change = Box::new(|host: &mut Member| {
            change(host);
            false
        });
        self.act(Action::Change { member, class: None, change });
    }

    /// As [`Self::change`]. The fault has mattered if the change returns true.
    pub fn strike(
        &mut self,
        member: usize,
        class: FaultClass,
        change: impl FnOnce(&mut Member) -> bool + 'static,
    ) {
        self.act(Action::Change { member, class: Some(class), change: Box::new(change) });
    }

    pub fn disturb(&mut self, disturbance: Disturbance) {
        self.act(Action::Disturb(disturbance));
    }

    /// Loses all messages on these links.
    pub fn cut(&mut self, class: FaultClass, links: Links) {
        self.disturb(Disturbance { id: self.item as u64, class, links, permille: 1_000, delay: 0 });
    }

    pub fn reconnect(&mut self) {
        self.act(Action::Reconnect(self.item as u64));
    }

    pub fn reconnect_after(&mut self, ms: u64) {
        self.end_after(ms, |scene| scene.reconnect());
    }

    pub fn submit(&mut self, member: usize, body: Body) {
        self.act(Action::Submit(member, body));
    }
}
