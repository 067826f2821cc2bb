//! The limits that make a member reject requests or close connections, and the constants of all limits.

use core::fmt::Debug;

macro_rules! limits {
    ($($(#[$doc:meta])* $name:ident => $text:literal,)*) => {
        /// A limit that has rejected or delayed a request. Hosts count both by [`Self::name`].
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Limit {
            $($(#[$doc])* $name,)*
        }

        impl Limit {
            /// All limits, in the order of their discriminants.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The name for operators, which docs/guides/limits.md explains.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

limits! {
    // Requests.
    RequestBytes => "--max-request-bytes",
    TxnOps => "--max-txn-ops",
    CommandKeys => "txn-keys",
    FieldBytes => "field-size",
    MetadataBytes => "metadata-size",
    RequestMemory => "request-memory",
    TxnMemory => "txn-memory",
    ReceiveTimeout => "stalled-request",
    // Connections.
    Connections => "ulimit -n",
    FirstBytesTimeout => "silent-connection",
    HeadersTimeout => "stalled-headers",
    Pings => "--grpc-keepalive-min-time",
    ConnectionStreams => "--max-concurrent-streams",
    OpenCalls => "open-calls",
    // Reads and responses.
    LongWork => "long-work",
    Pacing => "pacing",
    ResultMemory => "result-memory",
    ResponseMemory => "response-memory",
    ResponseTimeout => "stalled-response",
    OneResponse => "response-size",
    Snapshots => "snapshots",
    PendingReads => "pending-reads",
    // Writes.
    LargeWrites => "large-writes",
    PendingProposals => "pending-writes",
    WaitingRequests => "pending-requests",
    UnappliedEntries => "unapplied-entries",
    UnappliedBytes => "unapplied-memory",
    Quota => "--quota-backend-bytes",
    // Watches, leases, passwords and members.
    StreamWatches => "watches-per-stream",
    HubWatches => "watches-per-worker",
    LeaseTtl => "lease-ttl",
    PasswordChecks => "password-checks",
    PasswordsWaiting => "pending-logins",
    PasswordBytes => "password-size",
    ChangesWaiting => "pending-member-changes",
    Learners => "--max-learners",
}

/// Lists constants with their paths: `module => NAME NAME;`.
#[macro_export]
macro_rules! named_constants {
    ($($module:path => $($name:ident)+;)+) => {
        &[$($((concat!(stringify!($module), "::", stringify!($name)), {
            use $module as module;
            &module::$name
        }),)+)+]
    };
}

/// The constants of this package from which docs/reference/limits.md gets its values.
pub const CONSTANTS: &[(&str, &dyn Debug)] = named_constants! {
    crate::cluster::admission => MEMBERS_SEEN_MAX MEMBER_CONNECTIONS_MAX;
    crate::cluster::admission::addresses => HELLO_URLS_MAX;
    crate::kv::browse => PAGE_ENTRIES_MAX PAGE_KEY_BYTES;
    crate::kv::browse::search => SLICE_BYTES;
    crate::command => COMMAND_BYTES COMMAND_KEYS_MAX LEASE_TTL_MAX_S TXN_DEPTH_MAX;
    crate::consensus::durability => OUTSTANDING_WRITES_MAX WAITING_MESSAGES_MAX;
    crate::consensus::read_index => READS_PER_MESSAGE;
    crate::consensus::reconfiguration => CHANGES_WAITING_MAX;
    crate::consensus::senders => AHEAD_MAX;
    crate::cluster::joining => JOIN_TIMEOUT;
    crate::machine::compaction_hashes => KEPT_MAX PENDING_MAX;
    crate::member::agreement => KEPT_MAX;
    crate::member::auto_compaction => SEEN_MAX;
    crate::member::disk => EXHAUSTED_BYTES RESERVE_BYTES RESERVE_BYTES_MIN;
    crate::member::next_deadline => LOOKED_AT_PER_MS;
    crate::member::pace => IDLE_SLICES;
    crate::member::v2_expiry => PAUSE;
    crate::v2::event => HISTORY_BYTES HISTORY_EVENTS;
    crate::v2::path => DEPTH_MAX PATH_BYTES_MAX;
    crate::v2::request => EXPIRED_MAX;
};
