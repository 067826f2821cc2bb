//! The limits that make a member reject requests or close connections.

macro_rules! limits {
    ($($name:ident => $text:literal,)*) => {
        /// A limit that has rejected or delayed a request. Hosts count both by [`Self::name`].
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Limit {
            $(#[doc = concat!("`", $text, "` in docs/reference/limits.md")] $name,)*
        }

        impl Limit {
            /// All limits, in the order of their discriminants.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The name for operators, which docs/reference/limits.md explains.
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
    PrefixQuota => "prefix-quota",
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
