//! Runs checks in parallel and prints a line for each, then the totals.

use std::sync::{
    Mutex,
    atomic::{AtomicUsize, Ordering},
};

/// Each failure is repeated above the totals, cut to this length.
const SUMMARY_CHARS: usize = 300;

/// Distributes `parts` over `workers` threads. `check` returns `Ok(name)` for each passed check and
/// `Err(description)` for each failed one. Returns whether at least one check ran and all passed.
pub fn run<T, V>(
    suite: &str,
    workers: usize,
    parts: impl Iterator<Item = T> + Send,
    check: impl Fn(T) -> V + Sync,
) -> bool
where
    V: IntoIterator<Item = Result<String, String>>,
{
    let parts = Mutex::new(parts);
    let (passed, failures) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let next = || parts.lock().expect("no thread panics with the lock").next();
    std::thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(|| {
                for result in std::iter::from_fn(next).flat_map(&check) {
                    match result {
                        Ok(name) => {
                            passed.fetch_add(1, Ordering::Relaxed);
                            println!("ok {name}");
                        }
                        Err(wrong) => {
                            println!("FAILED {wrong}");
                            failures.lock().expect("no thread panics with the lock").push(wrong);
                        }
                    }
                }
            });
        }
    });
    let (passed, failures) = (passed.into_inner(), failures.into_inner().expect("no thread has panicked"));
    for wrong in &failures {
        println!("failed: {:.SUMMARY_CHARS$}", wrong.lines().next().unwrap_or_default());
    }
    println!("{suite}: {passed} passed, {} failed", failures.len());
    failures.is_empty() && passed > 0
}
