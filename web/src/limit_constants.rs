//! Lists the limits of all modules for the reference page.

use std::fmt::Debug;

/// The constants of this package from which docs/reference/limits.md gets its values.
pub const LIMIT_CONSTANTS: &[(&str, &dyn Debug)] = quorate_core::named_constants! {
    crate::observe::audit => QUEUE_BYTES UNAUTHENTICATED_PER_MINUTE;
    crate::observe::audit::subject => KEY_BYTES_MAX SPANS_MAX;
    crate::auth::passwords => PASSWORD_BYTES_MAX REMEMBERED_MAX;
    crate::auth::tokens::json => REMEMBERED_MAX;
    crate::auth::tokens::simple => REMEMBERED_MAX;
    crate::backend::watch_stream => STREAM_REQUESTS;
    crate::api::console::search => SEARCH_CPU_PERCENT;
    crate::encode => WHOLE_LINE_BYTES;
    crate::encode::slices => LARGE_SLICE_FACTOR SLOW_SLICE;
    crate::api::grpc::lease => KEEP_ALIVES_AHEAD;
    crate::api::grpc::lock_queue => LEAVE_ATTEMPTS;
    crate::api::grpc::maintenance::snapshot => PIECE_BYTES;
    crate::api::grpc::rpc_permit => UNCOUNTED_STREAMS;
    crate::api::grpc::responses => RESPONSE_BYTES_MAX;
    crate::api::grpc::watch_memory => WATCHES_PER_CALL;
    crate::api::http::gateway::stream => REQUESTS_AHEAD;
    crate::api::http::websocket => PARTS_AHEAD;
    crate::limits => HASHED_AT_ONCE LARGE_WRITES_BYTES LIST_ELEMENTS_MAX PASSWORDS_WAITING_MAX PROGRESS_BYTES
        SPARE_BYTES UNCOUNTED_BYTES UNCOUNTED_FIELDS;
    crate::limits::permit => CONNECTION_RESPONSE_BYTES;
    crate::limits::pool => STRANGERS_PART STUCK_AFTER;
    crate::limits::rejections => REJECTED_CLIENTS_MAX;
    crate::observe::load::prefix => COUNTED_KEY_BYTES;
    crate::observe::load::ranking => RANKED_MAX;
    crate::observe::load::sketch => LABELS_MAX;
    crate::observe::observations => EVENTS_MAX;
    crate::observe::observations::revision_times => PERIODS_MAX;
    crate::observe::observations::samples => COARSE_STEPS_MAX FINE_STEPS_MAX;
    crate::options => CALLS_MIN METADATA_BYTES RECEIVE_OVERHEAD_BYTES SNAPSHOTS_MAX;
    crate::service => INLINE_BYTES INLINE_FIELDS LARGE_WRITE_BYTES PROPOSALS_MAX SLICE_BYTES USUAL_SLICES_MAX;
};
