//! The nodes of madsim: one for each member, one for each client, and one for faults and operators.
//!
//! A task of a member's node handles the events of this member, each at a timer of madsim. So the member
//! stands still while madsim pauses its node.

use crate::engine::clock::Nanos;
use crate::engine::tasks;
use madsim::runtime::{Handle, NodeHandle};
use madsim::time::TimeHandle;
use std::any::Any;
use std::cell::{OnceCell, RefCell};
use std::collections::VecDeque;
use std::fmt::Debug;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};

/// An event that waits for its time. Each part of the simulator has its own type, and the run tells them apart.
pub(crate) trait Timed: Any + Debug {
    /// The member whose process must run for this event, and its incarnation (`None`: any).
    fn runs_in(&self) -> Option<(usize, Option<u64>)> {
        None
    }
}

/// Handles an event at a time.
type Handler = Rc<OnceCell<Box<dyn Fn(Nanos, Box<dyn Timed>)>>>;

thread_local! {
    /// The queues of all nodes, by their rank.
    static QUEUES: RefCell<Vec<Weak<RefCell<EventQueue>>>> = const { RefCell::new(Vec::new()) };
}

/// Passes an event from a task to the simulation, in the same nanosecond. The events of older tasks come
/// first, so that the random order of madsim's polls has no effect.
pub(crate) fn post(event: impl Timed) {
    if let Some(queue) = QUEUES.with_borrow(|queues| queues[rank(&event)].upgrade()) {
        let now = queue.borrow().clock.elapsed().as_secs();
        queue.borrow_mut().push(now, tasks::running(), Box::new(event));
    }
}

fn rank(event: &impl Timed) -> usize {
    event.runs_in().map_or(0, |(member, _)| member + 1)
}

pub(crate) struct Nodes {
    by_rank: Vec<Node>,
    handler: Handler,
}

impl Nodes {
    pub fn new(members: usize) -> Self {
        let handler = Handler::default();
        QUEUES.take();
        Self { by_rank: (0..=members).map(|rank| Node::new(rank, &handler)).collect(), handler }
    }

    /// Must be called before the first task runs.
    pub fn handle_with(&self, handler: impl Fn(Nanos, Box<dyn Timed>) + 'static) {
        assert!(self.handler.set(Box::new(handler)).is_ok(), "a world runs once");
    }

    pub fn add_member(&mut self) {
        self.by_rank.push(Node::new(self.by_rank.len(), &self.handler));
    }

    pub fn plan(&self, at: Nanos, event: impl Timed) {
        self.by_rank[rank(&event)].queue.borrow_mut().push(at, 0, Box::new(event));
    }

    pub fn spawn_client(&self, task: impl Future<Output = ()> + 'static) {
        tasks::spawn_on(&tasks::create_node(), task);
    }

    /// Ends all tasks of the member. Its node restarts at once, to refuse requests until the next process
    /// runs.
    pub fn kill(&mut self, member: usize) {
        let (runtime, node) = (Handle::current(), &mut self.by_rank[member + 1]);
        let id = node.handle.id();
        tasks::kill(id);
        runtime.restart(id);
        (node.handle, node.is_paused) = (runtime.get_node(id).expect("nodes are never removed"), false);
        node.start(&self.handler);
    }

    /// Returns whether the node has changed.
    pub fn set_paused(&mut self, member: usize, is_paused: bool) -> bool {
        let node = &mut self.by_rank[member + 1];
        match (std::mem::replace(&mut node.is_paused, is_paused), is_paused) {
            (false, true) => Handle::current().pause(node.handle.id()),
            (true, false) => Handle::current().resume(node.handle.id()),
            _ => return false,
        }
        true
    }
}

struct Node {
    handle: NodeHandle,
    queue: Rc<RefCell<EventQueue>>,
    is_paused: bool,
}

impl Node {
    /// The node for faults and operators has the rank 0, and the members follow.
    fn new(rank: usize, handler: &Handler) -> Self {
        let queue = EventQueue { events: VecDeque::new(), clock: TimeHandle::current(), rank, task: None };
        let node = Self { handle: tasks::create_node(), queue: Rc::new(queue.into()), is_paused: false };
        QUEUES.with_borrow_mut(|queues| queues.push(Rc::downgrade(&node.queue)));
        node.start(handler);
        node
    }

    fn start(&self, handler: &Handler) {
        let (queue, handler, mut is_new) = (Rc::clone(&self.queue), Rc::clone(handler), true);
        let task = poll_fn(move |context| {
            let task = queue.borrow_mut().task.take().filter(|_| !is_new);
            if std::mem::take(&mut is_new) {
                queue.borrow_mut().events.iter_mut().for_each(|planned| planned.has_timer = false);
            } else {
                let now = queue.borrow().clock.elapsed().as_secs();
                let pop = || queue.borrow_mut().events.pop_front_if(|first| first.order.0 <= now);
                while let Some(planned) = pop() {
                    handler.get().expect("the world runs")(now, planned.event);
                }
            }
            queue.borrow_mut().task = task.or_else(|| Some(context.waker().clone()));
            queue.borrow_mut().set_timer(0);
            Poll::Pending
        });
        tasks::spawn_on(&self.handle, task);
    }
}

struct Planned {
    /// The time and the posting task. Equal events keep the order of their arrival.
    order: (Nanos, u64),
    has_timer: bool,
    event: Box<dyn Timed>,
}

/// The planned events of a node. An event gets its timer once it is the next, so madsim has few timers.
struct EventQueue {
    events: VecDeque<Planned>,
    clock: TimeHandle,
    rank: usize,
    /// The task of the node, while it waits.
    task: Option<Waker>,
}

impl EventQueue {
    fn push(&mut self, at: Nanos, posting_task: u64, event: Box<dyn Timed>) {
        let new = Planned { order: (at, posting_task), has_timer: false, event };
        let position = self.events.partition_point(|planned| planned.order <= new.order);
        self.events.insert(position, new);
        if self.events[0].order.0 == at {
            self.set_timer(position);
        }
    }

    fn set_timer(&mut self, position: usize) {
        let (Some(task), Some(planned)) = (&self.task, self.events.get_mut(position)) else { return };
        if !std::mem::replace(&mut planned.has_timer, true) {
            tasks::wake_at(&self.clock, planned.order.0, self.rank as u64, task);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Tick(Option<usize>);

    impl Timed for Tick {
        fn runs_in(&self) -> Option<(usize, Option<u64>)> {
            self.0.map(|member| (member, None))
        }
    }

    #[test]
    fn a_pause_delays_events_and_a_kill_ends_tasks() {
        let times = Rc::new(RefCell::new(Vec::new()));
        tasks::block_on(1, async {
            let (mut nodes, times) = (Nodes::new(1), Rc::clone(&times));
            nodes.handle_with(move |now, _| times.borrow_mut().push(now));
            for at in [1, 11, 31] {
                nodes.plan(at, Tick(Some(0)));
                tasks::spawn_on(&nodes.by_rank[1].handle, async move {
                    tasks::sleep(at + 1).await;
                    post(Tick(None));
                });
            }
            for is_paused in [false, true, false] {
                nodes.set_paused(0, is_paused);
                tasks::sleep(10).await;
            }
            nodes.kill(0);
            tasks::sleep(10).await;
        });
        assert_eq!(*times.borrow(), [1, 2, 20, 20, 31]);
    }

    #[test]
    #[should_panic(expected = "planted")]
    fn a_panic_of_a_task_ends_the_world() {
        tasks::block_on(1, async {
            Nodes::new(0).spawn_client(async { panic!("planted") });
            tasks::sleep(10).await;
        });
    }
}
