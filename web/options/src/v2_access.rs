//! Access to the v2 API.

/// Which clients `/v2/` serves (`--enable-v2`). The API has users of its own, which are separate from those
/// of v3.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum V2Access {
    /// No clients.
    Off,
    /// All clients, with one exception: while v3 authentication is enabled, only v3 users with the role `root` are
    /// served. The permissions of v3 do not cover the v2 API, and the v2 users and the role `guest` may be
    /// leftovers from the time before etcd turned v2 off.
    #[default]
    Guarded,
    /// All clients, limited only by the users of v2, as in etcd 3.4.
    Open,
}
