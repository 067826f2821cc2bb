//! Jobs: threads that share the runs of a campaign.

use std::{ops::Range, sync::Mutex, thread};

/// Calls `work` for each number on `jobs` threads. Starts no further call once `on_done` returns false.
pub fn run_each<T>(
    numbers: Range<u64>,
    jobs: u16,
    work: impl Fn(u64) -> T + Sync,
    on_done: impl FnMut(u64, T) -> bool + Send,
) {
    let (numbers, on_done) = (Mutex::new(numbers), Mutex::new(on_done));
    let next = || numbers.lock().expect("no job panics").next();
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(number) = next() {
                    let result = work(number);
                    let mut on_done = on_done.lock().expect("no job panics");
                    if !(*on_done)(number, result) {
                        *numbers.lock().expect("no job panics") = 0..0;
                    }
                }
            });
        }
    });
}

/// The lowest number for which `work` finds something.
pub fn find_first<T: Send>(
    numbers: Range<u64>,
    jobs: u16,
    work: impl Fn(u64) -> Option<T> + Sync,
) -> Option<(u64, T)> {
    let mut found: Vec<(u64, T)> = Vec::new();
    run_each(numbers, jobs, work, |number, result| {
        found.extend(result.map(|result| (number, result)));
        found.is_empty()
    });
    found.into_iter().min_by_key(|(number, _)| *number)
}
