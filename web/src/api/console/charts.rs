//! The samples of all members, on one axis of time.

use super::{endpoint::Served, reports};
use crate::{
    api_error::ApiError,
    backend::Backend,
    limits::permit::WithPermit,
    observe::{
        audit::subject::audited,
        observations::{
            json::{HexId, now_ms},
            samples::{COARSE_STEP_MS, COARSE_STEPS_MAX, FINE_STEP_MS, FINE_STEPS_MAX, Sample},
        },
    },
    service::{Call, Service},
};
use serde::Deserialize;
use serde_json::{Value, json};

const FINE_SPAN_S: u64 = FINE_STEP_MS * FINE_STEPS_MAX as u64 / 1_000;
const SPAN_S_MAX: u64 = COARSE_STEP_MS * COARSE_STEPS_MAX as u64 / 1_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ChartsRequest {
    span_s: Option<u64>,
}
audited!("console/charts" ChartsRequest: READS);

pub(super) async fn list<B: Backend>(service: Service<B>, request: ChartsRequest, call: Call) -> Served {
    service.require_user(&call)?;
    let span_s = request.span_s.unwrap_or(FINE_SPAN_S);
    if !(1..=SPAN_S_MAX).contains(&span_s) {
        return Err(ApiError::BadJson(format!("span_s is {span_s}: choose from 1 to {SPAN_S_MAX} seconds")));
    }
    let (step_ms, detail) = if span_s > FINE_SPAN_S {
        (COARSE_STEP_MS, reports::Detail::CoarseSamples)
    } else {
        (FINE_STEP_MS, reports::Detail::FineSamples)
    };
    let now_ms = now_ms();
    let reports = reports::gather(&service, detail).await;
    let members = service.backend.current().members().into_iter().filter_map(|member| {
        let report = reports.get(&member.id)?.as_ref();
        let samples = report.map_or(&[][..], |report| &report.samples);
        let samples = ending_at(samples, now_ms / step_ms * step_ms, span_s * 1_000);
        let name = if member.name.is_empty() { member.id.to_string() } else { member.name };
        Some(json!({ "id": HexId(member.id), "name": name, "error": report.err(), "samples": samples }))
    });
    Ok(WithPermit::free(
        json!({ "now_ms": now_ms, "step_ms": step_ms, "members": members.collect::<Value>() }),
    ))
}

/// The samples of the last `span_ms`, moved so that the newest is at `end_ms`: the clocks of members differ.
fn ending_at(samples: &[Sample], end_ms: u64, span_ms: u64) -> Vec<Sample> {
    let newest_ms = samples.last().map_or(0, |sample| sample.at_ms);
    let moved = samples.iter().filter_map(|sample| {
        let age_ms = newest_ms.saturating_sub(sample.at_ms);
        (age_ms < span_ms).then(|| Sample { at_ms: end_ms.saturating_sub(age_ms), ..sample.clone() })
    });
    moved.collect()
}
