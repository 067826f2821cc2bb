//! Host names by which clients may call this endpoint (`--host-whitelist`).

use std::collections::BTreeSet;

/// Protects against DNS rebinding: a page of another site can resolve its own name to this endpoint's
/// address, but the browser still sends that name as the host. TLS needs no such check, because the
/// certificate does not contain the other name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Hosts {
    /// The names in the member's own URLs. They restrict only requests that may come from a web page.
    Own(BTreeSet<String>),
    /// The names in the flag, without ports. They restrict programs, too.
    Only(BTreeSet<String>),
}

impl Default for Hosts {
    fn default() -> Self {
        Self::Own(BTreeSet::new())
    }
}
