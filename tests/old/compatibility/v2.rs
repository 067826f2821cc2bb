//! Compares the v2 API of Quorate with etcd 3.4: first invalid requests, then requests of users with and
//! without permissions, then random ones. All responses and all waits must be equal. A difference is reduced
//! to the requests that it needs.

mod auth;
mod discovery;
mod draw;
mod etcdctl;
mod metrics;
mod mistakes;
mod server;

use crate::{
    compatibility::{differential::Programs, shrink::shrink},
    harness::{
        checks,
        process::{Cluster, Server, Site},
    },
};
use draw::Request;
use server::V2Server;
use std::{error::Error, sync::Mutex};

/// Number of server pairs that work in parallel.
const WORKERS: usize = 3;
/// Number of programs reported in one line.
const PROGRAMS: u64 = 20;

type Pair = [V2Server; 2];

/// The first request with different responses.
#[derive(Debug)]
struct Difference {
    request: usize,
    responses: [String; 2],
}

pub fn run(options: &Programs) -> Result<bool, Box<dyn Error>> {
    let other = if options.self_check { Server::EtcdV2 } else { Server::Quorate };
    let flags = ["--unsafe-no-fsync", "--enable-v2=true"];
    let prepare = |server, flags: &[&str]| Cluster::prepare(server, Site::on_loopback(WORKERS)?, flags);
    // etcd 3.4 has no `--unsafe-no-fsync`.
    let clusters = [
        prepare(Server::EtcdV2, &flags[1..])?,
        prepare(other, if options.self_check { &flags[1..] } else { &flags })?,
    ];
    let start = |number: usize, cluster: &Cluster| {
        V2Server::start(cluster.single_member_cluster(&format!("worker-{number}"))?)
    };
    let pairs = (0..WORKERS).map(|number| Ok([start(number, &clusters[0])?, start(number, &clusters[1])?]));
    let mut pairs = pairs.collect::<Result<Vec<Pair>, Box<dyn Error>>>()?;
    let mistakes = mistakes::compare(&mut pairs[0], options.self_check)?;
    println!("{mistakes} invalid requests have the expected responses");
    let requests = auth::compare_table(&mut pairs[0], options.self_check)?;
    println!("{requests} requests about users and permissions have the expected responses");
    let [requests, unauthorized] = auth::compare_random(&mut pairs[0], options.seed)?;
    println!("{requests} random requests of random users have equal responses, {unauthorized} of them 401");
    println!("{} commands of etcdctl 3.4 print the same output", etcdctl::compare(&mut pairs[0])?);
    println!("{} metrics have grown equally", metrics::metrics_count_reads_and_writes(&mut pairs[0])?);
    let pairs = Mutex::new(pairs);
    let all = options.numbers(draw::REQUESTS);
    let parts =
        all.clone().step_by(usize::try_from(PROGRAMS)?).map(|first| first..all.end.min(first + PROGRAMS));
    let equal = checks::run("v2", WORKERS, parts, |numbers| {
        let mut pair =
            pairs.lock().expect("no thread panics with the lock").pop().expect("every worker has a pair");
        let mut check = |number| {
            let checked = find_difference(&mut pair, draw::program(options.seed, number))
                .map_err(|error| error.to_string());
            checked
                .and_then(|difference| difference.map_or(Ok(()), Err))
                .map_err(|wrong| format!("program {number}: {wrong}"))
        };
        let verdict = numbers.clone().try_for_each(&mut check).map(|()| format!("programs {numbers:?}"));
        pairs.lock().expect("no thread panics with the lock").push(pair);
        [verdict]
    });
    for [_, server] in pairs.into_inner()? {
        let [responses, errors] = server.responses.get();
        println!("one server sent {responses} responses, {errors} of them errors");
    }
    discovery::bootstrap(other)?;
    println!("three members of etcd 3.4 discovered each other through a registry in {}", other.name());
    Ok(equal)
}

/// Plays a program. If the servers differ, returns the shortest program that shows it, with both responses.
fn find_difference(pair: &mut Pair, program: Vec<Request>) -> Result<Option<String>, Box<dyn Error>> {
    let Some(found) = play(pair, &program)? else { return Ok(None) };
    let played = async |tried: &[Request]| play(pair, tried);
    let nothing_simpler = |_: &Request| Vec::new();
    let (program, difference) = futures::executor::block_on(shrink(program, found, nothing_simpler, played))?;
    let mut text = String::from("differs\n");
    for request in program.iter().take(difference.request + 1) {
        text += &format!("    {request}\n");
    }
    let [etcd, other] = &difference.responses;
    Ok(Some(format!("{text}  etcd 3.4: {etcd}\n  other:    {other}")))
}

fn play(pair: &mut Pair, program: &[Request]) -> Result<Option<Difference>, Box<dyn Error>> {
    let start = reset(pair)?;
    let [one, other] = &*pair;
    let find_difference = |(at, request): (usize, &Request)| {
        let responses = [one.send(request, start)?, other.send(request, start)?];
        Ok::<_, Box<dyn Error>>(
            (responses[0] != responses[1]).then_some(Difference { request: at, responses }),
        )
    };
    let requests = program.iter().enumerate();
    let asked = requests.clone().filter(|(_, request)| request.waits_from.is_none());
    if let Some(difference) = asked.map(find_difference).find_map(Result::transpose) {
        return difference.map(Some);
    }
    // Waits are served from history, after all changes were made. Their index is limited to existing
    // changes, so that no wait blocks.
    let changes = one.index()? - start;
    let ended =
        draw::ends().iter().map(|end| find_difference((program.len(), end))).find_map(Result::transpose);
    let waiting = requests.filter_map(|(at, request)| {
        Some((at, Request { waits_from: Some(request.waits_from?.min(changes)), ..request.clone() }))
    });
    ended
        .or_else(|| waiting.map(|(at, request)| find_difference((at, &request))).find_map(Result::transpose))
        .transpose()
}

/// Brings both servers to the same index with empty trees, and returns the index.
fn reset(pair: &mut Pair) -> Result<u64, Box<dyn Error>> {
    loop {
        for server in &*pair {
            draw::ends().iter().try_for_each(|end| server.send(end, 0).map(drop))?;
        }
        let [one, other] = [pair[0].index()?, pair[1].index()?];
        let behind = match one.cmp(&other) {
            std::cmp::Ordering::Equal => return Ok(one),
            std::cmp::Ordering::Less => &pair[0],
            std::cmp::Ordering::Greater => &pair[1],
        };
        for _ in 0..one.abs_diff(other) {
            behind.send(&draw::step(), 0)?;
        }
    }
}
