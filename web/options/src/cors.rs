//! The web origins that may call this endpoint (`--cors`).

use std::collections::BTreeSet;

/// Allowed origins.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Cors {
    /// Only the pages of the member itself.
    #[default]
    SameOrigin,
    /// `*`: pages of all sites, but no changes or WebSockets with the browser's certificate.
    Any,
    /// The member's own pages, and these exact values of the header `Origin`.
    Only(BTreeSet<String>),
}
