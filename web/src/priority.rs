//! The priorities of threads. They matter only while all processors are busy.

use rustix::process::{getpid, getpriority_process, setpriority_process};

/// The niceness of a thread, relative to that of the main thread. A difference of 5 gives a thread a third of
/// the time of a competing thread (sched(7)).
#[derive(Clone, Copy, Debug)]
pub enum Priority {
    /// Every write waits for this thread. Needs `RLIMIT_NICE` or `CAP_SYS_NICE`.
    High = -10,
    /// Long work that must still keep up with the writes.
    Low = 5,
    /// Work that may take any time.
    Lowest = 10,
}

impl Priority {
    /// Gives this priority to the calling thread, and to the threads that it starts later. Does nothing if the
    /// system forbids it.
    pub fn take(self) {
        let _ = getpriority_process(Some(getpid()))
            .and_then(|main| setpriority_process(None, main + self as i32));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_priority_changes_only_one_thread_and_does_not_add_up() {
        let own = || getpriority_process(None).unwrap();
        let before = own();
        let lowered = std::thread::spawn(move || {
            Priority::Low.take();
            Priority::Low.take();
            own()
        });
        assert_eq!((lowered.join().unwrap(), own()), ((before + 5).min(19), before));
    }
}
