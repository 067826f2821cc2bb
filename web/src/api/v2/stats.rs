//! `/v2/stats/...`: statistics of this member, of its connections to followers, and of the tree.

use crate::{
    api::{
        http::plain_text::get,
        v2::response::{rfc3339, wall_ms},
    },
    backend::{Backend, RoundTrips},
    service::Service,
};
use actix_web::{HttpResponse, http::header::ContentType, web::ServiceConfig};
use quorate_core::{types::MemberId, v2::Action};
use serde_json::{Value, json};
use std::{collections::BTreeMap, future::ready, time::Duration};

pub(super) fn configure<B: Backend>(config: &mut ServiceConfig, service: &Service<B>) {
    config.service(get("/v2/stats/self", service, |service, _| ready(self_stats(&service))));
    config.service(get("/v2/stats/leader", service, |service, _| ready(leader_stats(&service))));
    config.service(get("/v2/stats/store", service, |service, _| ready(store_stats(&service))));
}

fn self_stats<B: Backend>(service: &Service<B>) -> HttpResponse {
    let raft = service.backend.status().raft;
    let peers = service.backend.peers();
    let own = service.backend.current().members().into_iter().find(|member| member.id == raft.member);
    HttpResponse::Ok().json(json!({
        "name": own.map(|member| member.name).unwrap_or_default(),
        "id": raft.member.to_string(),
        "state": if raft.leader == Some(raft.member) { "StateLeader" } else { "StateFollower" },
        "startTime": rfc3339(wall_ms(service.server.started())),
        "leaderInfo": {
            "leader": raft.leader.map(|leader| leader.to_string()).unwrap_or_default(),
            "uptime": go_duration(peers.leader_since.elapsed().unwrap_or_default()),
            "startTime": rfc3339(wall_ms(peers.leader_since)),
        },
        "recvAppendRequestCnt": peers.appends_received,
        "sendAppendRequestCnt": peers.appends_sent,
    }))
}

/// Latencies are in milliseconds.
fn follower_stats(times: &RoundTrips) -> Value {
    // The count is far below 2⁵³, so the conversion is exact.
    #[expect(clippy::cast_precision_loss)]
    let count = times.answered.max(1) as f64;
    let average = times.sum / count;
    json!({
        "latency": {
            "current": times.newest,
            "average": average,
            "standardDeviation": (times.sum_of_squares / count - average * average).max(0.0).sqrt(),
            "minimum": times.least,
            "maximum": times.most,
        },
        "counts": { "fail": times.broken, "success": times.answered },
    })
}

fn leader_stats<B: Backend>(service: &Service<B>) -> HttpResponse {
    let raft = service.backend.status().raft;
    if raft.leader != Some(raft.member) {
        return HttpResponse::Forbidden().json(json!({ "message": "not current leader" }));
    }
    let members = service.backend.current().members();
    let times = service.backend.peers().round_trips;
    let follower = |id: MemberId| Some((id.to_string(), follower_stats(times.get(&id)?)));
    let followers: BTreeMap<_, _> = members.into_iter().filter_map(|member| follower(member.id)).collect();
    HttpResponse::Ok().json(json!({ "leader": raft.member.to_string(), "followers": followers }))
}

/// Changes are counted on each member that applies them; reads and watchers only on the member that serves
/// them.
fn store_stats<B: Backend>(service: &Service<B>) -> HttpResponse {
    let counts = service.backend.current().v2_counts();
    let own = &service.server.metrics().counters;
    let mut text =
        format!(r#"{{"getsSuccess":{},"getsFail":{}"#, own.v2_reads.sum(), own.v2_reads_rejected.sum());
    for (name, action) in [
        ("sets", Action::Set),
        ("delete", Action::Delete),
        ("update", Action::Update),
        ("create", Action::Create),
        ("compareAndSwap", Action::CompareAndSwap),
        ("compareAndDelete", Action::CompareAndDelete),
    ] {
        text +=
            &format!(r#","{name}Success":{},"{name}Fail":{}"#, counts.done(action), counts.failed(action));
    }
    text +=
        &format!(r#","expireCount":{},"watchers":{}}}"#, counts.done(Action::Expire), own.v2_watchers.get());
    HttpResponse::Ok().content_type(ContentType::json()).body(text)
}

/// Formats a duration as Go does.
fn go_duration(passed: Duration) -> String {
    let seconds = passed.as_secs();
    if seconds == 0 {
        return format!("{}ms", f64::from(passed.subsec_nanos()) / 1e6);
    }
    let hours = seconds / 3_600;
    let minutes = seconds / 60 % 60;
    let rest = format!("{}.{:09}", seconds % 60, passed.subsec_nanos());
    let rest = rest.trim_end_matches('0').trim_end_matches('.');
    match (hours, minutes) {
        (0, 0) => format!("{rest}s"),
        (0, _) => format!("{minutes}m{rest}s"),
        _ => format!("{hours}h{minutes}m{rest}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_as_in_go() {
        for (ms, expected) in [(2_500, "2.5s"), (60_000, "1m0s"), (3_723_004, "1h2m3.004s"), (250, "250ms")] {
            assert_eq!(go_duration(Duration::from_millis(ms)), expected);
        }
    }

    #[test]
    fn latency_statistics_follow_from_round_trips() {
        let mut times = RoundTrips::default();
        [1.0, 3.0, 5.0, 3.0].into_iter().for_each(|ms| times.observe(ms));
        let latency = &follower_stats(&times)["latency"];
        let [current, average, standard_deviation, minimum, maximum] =
            ["current", "average", "standardDeviation", "minimum", "maximum"]
                .map(|name| latency[name].as_f64().expect("a number"));
        assert_eq!(
            [current, average, standard_deviation, minimum, maximum],
            [3.0, 3.0, 2.0_f64.sqrt(), 1.0, 5.0]
        );
    }
}
