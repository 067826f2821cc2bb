//! A run with own members: one fault after the other, in the order that the seed draws.

use crate::{
    clients::{Clients, probe::Outage},
    fault::{Fault, Injection, administer},
    options::{Options, name},
    program::Program,
    testbed::{ALL, Testbed},
    verdict::Exit,
};
use anstream::eprintln;
use harness::{prelude::*, random::Random};
use quorate_checker::{
    Saved,
    history::{Record, Store},
};
use std::{collections::BTreeSet, future::pending, path::Path, pin::pin};
use tokio::time::sleep;

/// With their default settings, members release their logs only after tens of megabytes.
const BALLAST_BYTES: usize = 500_000;
/// etcd 3.5 keeps up to 100,000 entries in memory, so the ballast ends.
const BALLAST_TXNS: usize = 250;
const BALLAST_PAUSE: Duration = Duration::from_millis(50);

/// Also returns the result of the command of the user, if there is one.
pub async fn run(options: &Options, folder: &Path) -> Result<(Saved, Option<Exit>)> {
    choose_server(options.server.as_deref())?;
    let mut interruption = pin!(crate::interruption()?);
    if options.omits_disks() {
        eprintln!("the faults of disks are left out, because they need root and loop devices");
    }
    eprintln!("starting three members; their logs are in {}", folder.display());
    let mut testbed = tokio::select! {
        biased;
        () = &mut interruption => bail!("the start was interrupted"),
        testbed = Box::pin(Testbed::start(options, folder)) => testbed?,
    };
    let (members, login) = Box::pin(testbed.admit_clients()).await?;
    let program = Program::start(options, &testbed, folder).await?;
    // The checker must not mistake the writes of the program for phantoms.
    let store = if program.is_some() { Store::Shared } else { Store::Exclusive };
    let clients = Clients::new(options, members, login, store);
    clients.choose(&options.workloads, 0, !options.secure).await?;
    let operators = Vec::from_iter(
        testbed
            .cluster
            .members
            .iter()
            .map(|member| member.client.reconnected().with_limit(clients.patience() / 10)),
    );
    let compact = async {
        if options.faults().contains(&Fault::Compact) { clients.compact().await } else { pending().await }
    };
    let failure_of_program = async {
        match &program {
            Some(program) => program.failure(&clients).await,
            None => pending().await,
        }
    };
    let script = async {
        tokio::select! {
            biased;
            () = interruption => Err(anyhow!("the run was interrupted")),
            injected = Box::pin(inject_all(options, &mut testbed, &clients, program.as_ref())) => injected,
            error = Box::pin(failure_of_program) => Err(error),
            _ = Box::pin(async { tokio::join!(compact, add_ballast(&operators)) }) => unreachable!("`compact` does not end"),
        }
        .map_err(|error| note_failure(&clients, &error))
    };
    let finish = async |injected: Result<(), ()>| {
        if injected.is_ok()
            && let Err(error) = clients.probe(&ALL).await.context("at the end")
        {
            note_failure(&clients, &error);
        }
    };
    clients.run_during(script, finish).await;
    Ok((clients.take_history(), program.map(|program| program.exit())))
}

/// A name without a folder is also searched in `PATH`.
fn choose_server(given: Option<&Path>) -> Result<()> {
    let Some(given) = given.or_else(|| programs::IS_PACKAGED.then(|| Path::new("quorate"))) else {
        return programs::build_quorate("release")
            .context("cannot build Quorate; name a program with --server");
    };
    let path = std::env::var_os("PATH").filter(|_| given.components().count() == 1).unwrap_or_default();
    let mut places =
        [given.to_owned()].into_iter().chain(std::env::split_paths(&path).map(|folder| folder.join(given)));
    let found = places.find(|place| place.is_file());
    let found = found.with_context(|| {
        format!("--server {} is not a file; name a program such as etcd", given.display())
    })?;
    programs::use_quorate(std::path::absolute(found)?);
    Ok(())
}

fn note_failure(clients: &Clients, error: &anyhow::Error) {
    let what = format!("{error:#}");
    clients.say(&what);
    match error.downcast_ref::<Outage>() {
        Some(outage) => clients.recorder.note(|at| Record::Unavailable {
            at,
            operations: outage.operations.clone(),
            what,
        }),
        None => clients.note_incomplete(what),
    }
}

/// Injects each kind of fault once, and then goes on until the time is over and the program has ended.
async fn inject_all(
    options: &Options,
    testbed: &mut Testbed,
    clients: &Clients,
    program: Option<&Program>,
) -> Result<()> {
    let (start, mut random) = (Instant::now(), Random::new(options.seed, 0));
    let mut missing = BTreeSet::from_iter(options.faults());
    let kinds = Vec::from_iter(missing.iter().copied().filter(|fault| *fault != Fault::Compact));
    let mut untried = kinds.clone();
    while !untried.is_empty() || start.elapsed() < options.duration() || program.is_some_and(Program::runs) {
        sleep(clients.election_timeout / 2).await;
        let fault = match untried.len() as u64 {
            0 if kinds.is_empty() => continue,
            0 => random.of(&kinds),
            count => untried.swap_remove(random.below(count) as usize),
        };
        let leader = administer(clients, "name its leader", testbed.cluster.leader()).await?;
        testbed.ensure_running(&ALL)?;
        let mut injection = Injection::new(testbed, clients, leader, Random::new(random.below(u64::MAX), 0));
        if injection.run(fault).await.context(injection.situation)? {
            missing.remove(&fault);
            program.into_iter().for_each(Program::count_fault);
        }
    }
    if clients.compacted.get() > 0 {
        missing.remove(&Fault::Compact);
    }
    for fault in missing {
        clients.note_incomplete(format!("the fault {} never had an effect; raise --seconds", name(fault)));
    }
    Ok(())
}

/// Sends large txns that change nothing. They fill the logs, so that new members need a snapshot.
///
/// The members take turns, and each must have served a read first. So the ballast never overloads a slow machine,
/// and does not pile up during a fault.
async fn add_ballast(members: &[Client]) {
    for (number, member) in members.iter().cycle().take(BALLAST_TXNS).enumerate() {
        while member.revision().await.is_err() {
            sleep(BALLAST_PAUSE).await;
        }
        let put = PutRequest { value: load::value(number, BALLAST_BYTES), ..message::put("/ballast", "") };
        // The workloads notice a member that does not serve.
        let _ = member.txn(TxnRequest { failure: vec![message::op(put)], ..TxnRequest::default() }).await;
        sleep(BALLAST_PAUSE).await;
    }
}
