//! The limits that make a member reject requests or close connections, and the constants of all limits.

use core::fmt::Debug;

macro_rules! limits {
    ($($(#[$doc:meta])* $name:ident => $text:literal,)*) => {
        /// A limit that has rejected a request. Hosts count rejections by [`Self::name`].
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Limit {
            $($(#[$doc])* $name,)*
        }

        impl Limit {
            /// All limits, in the order of their discriminants.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The name in docs/reference/limits.md, which has the value of the limit and the flag that
            /// changes it.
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
    CommandKeys => "COMMAND_KEYS_MAX",
    MetadataBytes => "METADATA_BYTES",
    ReceivedBytes => "Options::received_bytes",
    ReceiveTimeout => "Options::receive_timeout",
    // Connections.
    Connections => "ulimit -n",
    FirstBytesTimeout => "FIRST_BYTES_TIMEOUT",
    HeadersTimeout => "HEADERS_TIMEOUT",
    Pings => "--grpc-keepalive-min-time",
    Streams => "Options::streams",
    /// The share of one client in other limits.
    ClientShare => "CLIENT_RESERVE",
    // Responses.
    ResponseBytes => "Options::response_bytes",
    ResponseTimeout => "Options::response_timeout",
    OneResponse => "RESPONSE_BYTES_MAX",
    Snapshots => "SNAPSHOTS_MAX",
    PendingReads => "Limits::pending_reads",
    // Writes.
    ProposalBytes => "Member::proposals_bytes",
    LargeWrites => "LARGE_WRITES_BYTES",
    PendingProposals => "Limits::pending_proposals",
    WaitingRequests => "MemberLimits::waiting_requests",
    UnappliedEntries => "Limits::unapplied_entries",
    UnappliedBytes => "Limits::unapplied_bytes",
    Quota => "--quota-backend-bytes",
    // Watches, leases, passwords and members.
    StreamWatches => "HubLimits::stream_watches",
    HubWatches => "HubLimits::hub_watches",
    LeaseTtl => "LEASE_TTL_MAX_S",
    PasswordsWaiting => "PASSWORDS_WAITING_MAX",
    PasswordBytes => "PASSWORD_BYTES_MAX",
    ChangesWaiting => "CHANGES_WAITING_MAX",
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
    crate::admission => MEMBERS_SEEN_MAX MEMBER_CONNECTIONS_MAX;
    crate::admission::addresses => HELLO_URLS_MAX;
    crate::browse => PAGE_ENTRIES_MAX PAGE_KEY_BYTES;
    crate::browse::search => SLICE_BYTES;
    crate::command => COMMAND_BYTES COMMAND_KEYS_MAX LEASE_TTL_MAX_S TXN_DEPTH_MAX;
    crate::consensus::durability => OUTSTANDING_WRITES_MAX WAITING_MESSAGES_MAX;
    crate::consensus::read_index => READS_PER_MESSAGE;
    crate::consensus::reconfiguration => CHANGES_WAITING_MAX;
    crate::consensus::senders => AHEAD_MAX;
    crate::joining => JOIN_TIMEOUT;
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
