//! Names of threads, as `top -H`, `perf` and `/proc/PID/task/*/comm` show them.

use actix_rt::{Arbiter, System, SystemRunner};
use nix::sys::prctl::set_name;
use std::ffi::CString;
use tokio::runtime::{Builder, Runtime};

/// The kernel cuts off longer names.
const NAME_BYTES_MAX: usize = 15;

/// Names the calling thread. Threads started with `std::thread::Builder::name` need no call.
///
/// # Panics
/// If the name is longer than 15 bytes.
pub fn name_current(name: &str) {
    assert!(name.len() <= NAME_BYTES_MAX, "the kernel would cut off the thread name {name:?}");
    // A thread also works without its name.
    let _ = CString::new(name).map(|name| set_name(&name));
}

/// The event loop of the main thread. The main thread keeps the name of the process.
pub fn system() -> SystemRunner {
    System::with_tokio_rt(|| runtime("quorate"))
}

/// Starts a thread for actors.
#[must_use]
pub fn arbiter(name: &'static str) -> Arbiter {
    Arbiter::with_tokio_rt(move || {
        name_current(name);
        runtime(name)
    })
}

/// Starts a thread for actors that use no sockets. It needs no file descriptors.
#[must_use]
pub fn arbiter_without_sockets(name: &'static str) -> Arbiter {
    Arbiter::with_tokio_rt(move || {
        name_current(name);
        Builder::new_current_thread().enable_time().build().expect("a Tokio runtime")
    })
}

/// A runtime for the thread of this name. Its threads for blocking calls have the same name with `-io`.
fn runtime(name: &str) -> Runtime {
    let mut runtime = Builder::new_current_thread();
    runtime.enable_all().thread_name(format!("{name}-io")).build().expect("a Tokio runtime")
}
