//! Reads, writes and compare-and-swap of the v2 API.

use super::Worker;
use quorate_checker::history::{Access, Request, Response};

/// The clients change to a new key after this number of steps, which keeps each search small.
const STEPS_PER_KEY: u64 = 50;
/// A member without the v2 API fails each attempt at once, and a member in an election only some.
const PROBES: usize = 3;

fn name(worker: &Worker<'_>) -> String {
    format!("{}/r{}", worker.clients.folder, worker.clients.register_accesses.get() / STEPS_PER_KEY)
}

async fn read(worker: &mut Worker<'_>, name: &str) -> Option<Response> {
    worker.send(|_, _| Request::Register { name: name.into(), access: Access::Read }).await
}

pub async fn are_served(mut worker: Worker<'_>) -> bool {
    let name = name(&worker);
    let is_path = name.starts_with('/')
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "/-_".contains(letter));
    for _ in (0..PROBES).filter(|_| is_path) {
        if read(&mut worker, &name).await.is_some() {
            return true;
        }
    }
    false
}

/// Returns a value if a register was written.
pub async fn step(worker: &mut Worker<'_>) -> Option<()> {
    let name = name(worker);
    let Response::Read(from) = read(worker, &name).await? else { return None };
    worker.clients.register_accesses.update(|count| count + 1);
    let written = worker.send(|op, random| {
        let to = Some(op.to_string());
        Request::Register {
            name,
            access: if random.one_in(4) { Access::Write(to) } else { Access::Swap { from, to } },
        }
    });
    (written.await? == Response::Written(true)).then_some(())
}
