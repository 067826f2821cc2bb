//! The nodes of madsim: one for each member, one for each client, and one for faults and operators.
//!
//! A task of a member's node handles the events of this member, each at a timer of madsim. So the member
//! stands still while madsim pauses its node.

use crate::engine::clock::Nanos;
use crate::engine::event::Event;
use crate::engine::tasks;
use madsim::runtime::{Handle, NodeHandle};
use madsim::time::TimeHandle;
use std::cell::{OnceCell, RefCell};
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};
use std::{collections::BTreeMap, future::poll_fn};

/// Handles an event at a time, on the node of a member or (`None`) on the node for faults and operators.
type Handler = Rc<OnceCell<Box<dyn Fn(Nanos, Option<usize>, Event)>>>;

thread_local! {
    /// The queues of all nodes, by their rank.
    static QUEUES: RefCell<Vec<Weak<RefCell<EventQueue>>>> = const { RefCell::new(Vec::new()) };
}

/// Passes an event from a task to the simulation, in the same nanosecond. The events of older tasks come
/// first, so that the random order of madsim's polls has no effect.
pub(crate) fn post(event: Event) {
    let rank = event.runs_in().map_or(0, |(member, _)| member + 1);
    if let Some(queue) = QUEUES.with_borrow(|queues| queues[rank].upgrade()) {
        queue.borrow_mut().push(tasks::now(), tasks::running(), event);
    }
}

pub(crate) struct Nodes {
    supervisor: Node,
    members: Vec<Node>,
    handler: Handler,
}

impl Nodes {
    pub fn new(members: usize) -> Self {
        let handler = Handler::default();
        QUEUES.take();
        let supervisor = Node::new(None, &handler);
        let members = (0..members).map(|member| Node::new(Some(member), &handler)).collect();
        Self { supervisor, members, handler }
    }

    /// Must be called before the first task runs.
    pub fn handle_with(&self, handler: impl Fn(Nanos, Option<usize>, Event) + 'static) {
        assert!(self.handler.set(Box::new(handler)).is_ok(), "a world runs once");
    }

    pub fn add_member(&mut self) {
        self.members.push(Node::new(Some(self.members.len()), &self.handler));
    }

    pub fn plan(&self, at: Nanos, member: Option<usize>, event: Event) {
        let node = member.map_or(&self.supervisor, |member| &self.members[member]);
        node.queue.borrow_mut().push(at, 0, event);
    }

    pub fn spawn_client(&self, task: impl Future<Output = ()> + 'static) {
        tasks::spawn_on(&tasks::create_node(), task);
    }

    /// Ends all tasks of the member. Its node restarts at once, to refuse requests until the next process
    /// runs.
    pub fn kill(&mut self, member: usize) {
        let (runtime, node) = (Handle::current(), &mut self.members[member]);
        let id = node.handle.id();
        tasks::kill(id);
        runtime.restart(id);
        (node.handle, node.is_paused) = (runtime.get_node(id).expect("nodes are never removed"), false);
        node.start(Some(member), &self.handler);
    }

    /// Returns whether the node has changed.
    pub fn set_paused(&mut self, member: usize, is_paused: bool) -> bool {
        let node = &mut self.members[member];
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
    fn new(member: Option<usize>, handler: &Handler) -> Self {
        let (clock, rank) = (TimeHandle::current(), member.map_or(0, |member| member as u64 + 1));
        let queue =
            EventQueue { events: BTreeMap::new(), pushed: 0, clock, rank, task: Waker::noop().clone() };
        let node =
            Self { handle: tasks::create_node(), queue: Rc::new(RefCell::new(queue)), is_paused: false };
        QUEUES.with_borrow_mut(|queues| queues.push(Rc::downgrade(&node.queue)));
        node.start(member, handler);
        node
    }

    fn start(&self, member: Option<usize>, handler: &Handler) {
        let (queue, handler, mut is_new) = (Rc::clone(&self.queue), Rc::clone(handler), true);
        let task = poll_fn(move |context| {
            if std::mem::take(&mut is_new) {
                queue.borrow_mut().hand_over(context.waker());
                return Poll::Pending;
            }
            let (now, handle) = (tasks::now(), handler.get().expect("the world runs"));
            loop {
                let Some(event) = queue.borrow_mut().pop(now) else { return Poll::Pending };
                handle(now, member, event);
            }
        });
        tasks::spawn_on(&self.handle, task);
    }
}

/// The planned events of a node. Each has a timer that wakes the task of the node.
struct EventQueue {
    /// Ordered by time, posting task and arrival.
    events: BTreeMap<(Nanos, u64, u64), Box<Event>>,
    pushed: u64,
    clock: TimeHandle,
    rank: u64,
    task: Waker,
}

impl EventQueue {
    fn push(&mut self, at: Nanos, posting_task: u64, event: Event) {
        self.pushed += 1;
        self.events.insert((at, posting_task, self.pushed), Box::new(event));
        tasks::wake_at(&self.clock, at, self.rank, &self.task);
    }

    fn pop(&mut self, now: Nanos) -> Option<Event> {
        self.events.first_entry().filter(|first| first.key().0 <= now).map(|first| *first.remove())
    }

    fn hand_over(&mut self, task: &Waker) {
        self.task.clone_from(task);
        self.events.keys().for_each(|(at, ..)| tasks::wake_at(&self.clock, *at, self.rank, task));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_delays_events_and_a_kill_ends_tasks() {
        let times = Rc::new(RefCell::new(Vec::new()));
        tasks::block_on(1, async {
            let (mut nodes, times) = (Nodes::new(1), Rc::clone(&times));
            nodes.handle_with(move |now, _, _| times.borrow_mut().push(now));
            for at in [1, 11, 31] {
                nodes.plan(at, Some(0), Event::Operate);
                tasks::spawn_on(&nodes.members[0].handle, async move {
                    tasks::sleep(at + 1).await;
                    post(Event::Operate);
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
