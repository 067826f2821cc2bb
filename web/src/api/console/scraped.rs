//! The verdict as metrics. Scrapes renew it, so members that no Prometheus watches ask each other nothing.

use super::{
    cluster,
    reports::{self, Detail},
};
use crate::{
    backend::Backend,
    observe::observations::reports::FindingLabels,
    runtime::{now, spawn, timeout},
    server_context::ServerContext,
    service::Service,
};
use prometheus_client::{
    metrics::{
        family::Family,
        gauge::{ConstGauge, Gauge},
    },
    registry::Registry,
};
use std::time::Duration;
use tokio::sync::oneshot;

/// A scrape needs no login, so this bounds the connections between members that scrapes can cause.
const RENEW_AFTER: Duration = Duration::from_secs(5);
/// A member that hangs must not delay the other metrics. After this time, the scrape gets the previous verdict.
const SCRAPE_WAIT: Duration = Duration::from_millis(250);
/// An older verdict is left out. Prometheus itself treats samples of this age as stale.
const AGE_MAX: Duration = Duration::from_secs(300);

/// Computes a new verdict if one is due.
pub(crate) async fn renew<B: Backend>(service: &Service<B>) {
    {
        let asked = &mut service.server.reports().scraped().asked;
        if asked.is_some_and(|at| now().duration_since(at) < RENEW_AFTER) {
            return;
        }
        *asked = Some(now());
    }
    let service = service.clone();
    let (done, is_done) = oneshot::channel::<()>();
    spawn(async move {
        let reports = reports::gather(&service, Detail::Symptoms).await;
        let figures = cluster::verdict(&service, &service.backend.current(), &reports, false, None).figures();
        service.server.reports().scraped().last = Some((now(), figures));
        drop(done);
    });
    let _ = timeout(SCRAPE_WAIT, is_done).await;
}

/// Adds the metrics of the last verdict, if there is a recent one.
pub(crate) fn register(server: &ServerContext, registry: &mut Registry) {
    let last = server.reports().scraped().last.clone();
    let Some((_, figures)) = last.filter(|(at, _)| now().duration_since(*at) < AGE_MAX) else { return };
    registry.register(
        "quorate_verdict_level",
        "Verdict of this member on the cluster: 0 is healthy, 1 a warning, 2 critical",
        ConstGauge::new(i64::from(figures.level)),
    );
    registry.register(
        "quorate_verdict_upgrade_open",
        "Whether an upgrade is not final yet: 1 is yes",
        ConstGauge::new(i64::from(figures.is_upgrade_open)),
    );
    let findings = Family::<[(&str, String); 3], Gauge>::default();
    for FindingLabels { kind, level, member } in figures.findings {
        findings.get_or_create(&[("kind", kind), ("level", level), ("member", label(&member))]).set(1);
    }
    registry.register(
        "quorate_verdict_finding",
        "Current findings, once for each member that they name",
        findings,
    );
}

/// The library writes labels as they are, and a name may have any character.
pub(super) fn label(text: &str) -> String {
    text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}
