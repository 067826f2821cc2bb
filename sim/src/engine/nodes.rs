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
use std::{collections::VecDeque, future::poll_fn};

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
        let now = queue.borrow().clock.elapsed().as_secs();
        queue.borrow_mut().push(now, tasks::running(), event);
    }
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
    pub fn handle_with(&self, handler: impl Fn(Nanos, Option<usize>, Event) + 'static) {
        assert!(self.handler.set(Box::new(handler)).is_ok(), "a world runs once");
    }

    pub fn add_member(&mut self) {
        self.by_rank.push(Node::new(self.by_rank.len(), &self.handler));
    }

    pub fn plan(&self, at: Nanos, member: Option<usize>, event: Event) {
        self.by_rank[member.map_or(0, |member| member + 1)].queue.borrow_mut().push(at, 0, event);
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
        node.start(Some(member), &self.handler);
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
        node.start(rank.checked_sub(1), handler);
        node
    }

    fn start(&self, member: Option<usize>, handler: &Handler) {
        let (queue, handler, mut is_new) = (Rc::clone(&self.queue), Rc::clone(handler), true);
        let task = poll_fn(move |context| {
            let task = queue.borrow_mut().task.take().filter(|_| !is_new);
            if std::mem::take(&mut is_new) {
                queue.borrow_mut().events.iter_mut().for_each(|planned| planned.has_timer = false);
            } else {
                let now = queue.borrow().clock.elapsed().as_secs();
                let pop = || queue.borrow_mut().events.pop_front_if(|first| first.order.0 <= now);
                while let Some(planned) = pop() {
                    handler.get().expect("the world runs")(now, member, *planned.event);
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
    event: Box<Event>,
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
    fn push(&mut self, at: Nanos, posting_task: u64, event: Event) {
        let new = Planned { order: (at, posting_task), has_timer: false, event: Box::new(event) };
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

    #[test]
    fn a_pause_delays_events_and_a_kill_ends_tasks() {
        let times = Rc::new(RefCell::new(Vec::new()));
        tasks::block_on(1, async {
            let (mut nodes, times) = (Nodes::new(1), Rc::clone(&times));
            nodes.handle_with(move |now, _, _| times.borrow_mut().push(now));
            for at in [1, 11, 31] {
                nodes.plan(at, Some(0), Event::Operate);
                tasks::spawn_on(&nodes.by_rank[1].handle, async move {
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
