//! The limits that make a member reject requests or close connections.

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
