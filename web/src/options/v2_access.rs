//! Access to the v2 API.

/// Which clients `/v2/` serves (`--enable-v2`). The API has users of its own, which are separate from those
/// of v3.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum V2Access {
    /// No clients.
    Off,
    /// All clients. But while only v3 authentication is enabled, only v3 users with the role `root`: the
    /// operator wants to keep strangers out, and v3 users cannot do that for the v2 API.
    #[default]
    Guarded,
    /// All clients, limited only by the users of v2, as in etcd 3.4.
    Open,
}
