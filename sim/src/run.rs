//! A run connects members, clients, checks and faults, and leads them through its phases.

mod actions;
mod latency;
mod liveness;
mod maintenance;
mod observer;
mod phases;
mod recovery;
mod rooms;
pub mod simulation;

use crate::checks::history::check_history;
use crate::engine::checker::Checker;
use crate::engine::clock::Nanos;
use crate::engine::tasks::block_on;
use crate::engine::verdict::Violation;
use crate::faults::schedule::Schedule;
use crate::recording::trace::SharedTraceLog;
use crate::run::recovery::Remains;
use crate::run::simulation::{Outcomes, Simulation};
use std::{
    cell::RefCell,
    panic,
    sync::{Once, PoisonError},
    thread,
};

thread_local! {
    /// Message and place of this thread's first panic.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Records a panic in the thread of a seed as a violation instead of printing it.
fn catch_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if thread::current().name() == Some(SEED_THREAD) {
                PANIC.with(|place| {
                    place.borrow_mut().get_or_insert_with(|| info.to_string());
                });
            } else {
                usual(info);
            }
        }));
    });
}

const SEED_THREAD: &str = "seed";

/// Runs a schedule in a new thread, and checks its history.
/// `ignored`: a check that cannot fail. `log`: receives the trace.
pub fn run(schedule: &Schedule, ignored: Option<Checker>, log: Option<SharedTraceLog>) -> Outcomes {
    catch_panics();
    let schedule = schedule.clone();
    let seed = schedule.seed;
    // The standard library seeds hash maps once per thread, so only a new thread is repeatable.
    let thread = thread::Builder::new().name(SEED_THREAD.into()).spawn(move || {
        let result = panic::catch_unwind(panic::AssertUnwindSafe(|| {
            let mut outcomes = Outcomes::default();
            if !schedule.has_only_stories() {
                let (first, remains) = run_world(schedule.clone(), ignored, log.clone());
                // The second world begins before the end of the first, so it needs a new clock.
                outcomes =
                    check_recorded(block_on(seed, first.recover(remains, ignored, log.clone())), ignored);
            }
            for stories in schedule.story_worlds() {
                if outcomes.violation.is_none() {
                    outcomes.add(run_stories(stories, ignored, log.as_ref()), 0);
                }
            }
            outcomes
        }));
        result.map_err(|_| PANIC.with(|place| place.borrow_mut().take()).unwrap_or_else(|| "panic".into()))
    });
    let result =
        thread.expect("threads can be made").join().unwrap_or_else(|_| Err("the runtime panicked".into()));
    result.unwrap_or_else(|text| {
        let violation = (ignored != Some(Checker::Assertion)).then_some(Violation {
            checker: Checker::Assertion,
            at: Nanos::MAX,
            text: text.into(),
        });
        Outcomes { violation, ..Outcomes::default() }
    })
}

fn run_world(
    schedule: Schedule,
    ignored: Option<Checker>,
    log: Option<SharedTraceLog>,
) -> (Outcomes, Option<Box<Remains>>) {
    block_on(schedule.seed, async { Box::pin(Simulation::new(schedule, ignored, log).run()).await })
}

/// A report has one timeline. So this world replaces the earlier ones in the trace, unless it passes.
fn run_stories(schedule: Schedule, ignored: Option<Checker>, log: Option<&SharedTraceLog>) -> Outcomes {
    let exchange = |worlds| {
        log.map(|log| {
            std::mem::replace(&mut log.lock().unwrap_or_else(PoisonError::into_inner).worlds, worlds)
        })
    };
    let earlier = exchange(Vec::new());
    let (outcomes, _) = run_world(schedule, ignored, log.cloned());
    if let Some(earlier) = earlier.filter(|earlier| !earlier.is_empty() && outcomes.violation.is_none()) {
        exchange(earlier);
    }
    outcomes
}

fn check_recorded(mut outcomes: Outcomes, ignored: Option<Checker>) -> Outcomes {
    if outcomes.violation.is_none() {
        let mut worlds = std::iter::once(&outcomes.recorded).chain(&outcomes.recorded_after);
        let found = worlds.find_map(|recorded| check_history(recorded, ignored));
        outcomes.violation = found.map(|(checker, text)| Violation { checker, at: outcomes.simulated, text });
    }
    outcomes
}
