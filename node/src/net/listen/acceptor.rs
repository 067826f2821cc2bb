//! The threads that accept client connections.

use rustix::process::{Pid, getpriority_process, setpriority_process};
use std::{fs, time::Duration};
use tokio::time::sleep;

/// The name that actix-server gives these threads, as far as the kernel keeps it.
const INITIAL_NAME: &str = "actix-server ac";
const NAME: &str = "acceptor";
/// Added to the niceness of the process.
const NICENESS: i32 = 10;
const NICENESS_MAX: i32 = 19;
/// A thread gets its initial name some time after its start.
const ATTEMPTS: usize = 100;
const PAUSE: Duration = Duration::from_millis(10);

/// Lowers the priority of an acceptor thread that was just started, and renames it.
///
/// The thread wakes up for every connection, and would interrupt a thread that serves clients each time: on
/// two processors, clients that open a connection for each request lost a tenth of their throughput. If the
/// priority cannot be changed, nothing else is lost.
pub(super) async fn lower_priority() {
    let Ok(own) = getpriority_process(None) else { return };
    for _ in 0..ATTEMPTS {
        let started = started();
        for thread in &started {
            let _ = setpriority_process(Some(*thread), (own + NICENESS).min(NICENESS_MAX));
            let _ = fs::write(format!("/proc/self/task/{thread}/comm"), NAME);
        }
        if !started.is_empty() {
            return;
        }
        sleep(PAUSE).await;
    }
}

/// Acceptor threads that still have their initial name.
fn started() -> Vec<Pid> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    threads
        .filter(|thread| {
            fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.trim_end() == INITIAL_NAME)
        })
        .filter_map(|thread| Pid::from_raw(thread.file_name().to_str()?.parse().ok()?))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{sync::mpsc, thread};

    #[tokio::test]
    async fn an_acceptor_thread_gets_a_lower_priority_and_a_name() {
        let (id_sender, id) = mpsc::channel();
        let (end, ended) = mpsc::channel::<()>();
        let acceptor = thread::Builder::new().name("actix-server acceptor".into()).spawn(move || {
            let own = fs::read_link("/proc/thread-self").unwrap();
            id_sender.send(own.file_name().unwrap().to_str().unwrap().parse().unwrap()).unwrap();
            let _ = ended.recv();
        });
        let id: i32 = id.recv().unwrap();
        let name = || fs::read_to_string(format!("/proc/self/task/{id}/comm")).unwrap();
        // Other tests start such threads, too, and one call may find only theirs.
        while name().trim_end() != NAME {
            lower_priority().await;
        }
        let expected = (getpriority_process(None).unwrap() + NICENESS).min(NICENESS_MAX);
        assert_eq!(getpriority_process(Pid::from_raw(id)).unwrap(), expected);
        drop(end);
        acceptor.unwrap().join().unwrap();
    }
}
