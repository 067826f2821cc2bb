//! Access to the v2 API.

/// Which clients `/v2/` serves (`--enable-v2`). The API has users of its own, which are separate from those
/// of v3.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum V2Access {
    /// No clients.
    Off,
    /// All clients, with one exception: while v3 authentication is enabled and v2 authentication is not, only
    /// v3 users with the role `root` are served. The operator evidently wants to keep strangers out, and the
    /// permissions of v3 do not cover the v2 API.
    #[default]
    Guarded,
    /// All clients, limited only by the users of v2, as in etcd 3.4.
    Open,
}
