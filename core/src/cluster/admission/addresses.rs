//! Which members to connect to, and at which addresses.

use crate::consensus::Configuration;
use crate::types::MemberId;
use alloc::{collections::BTreeMap, string::String, vec::Vec};

/// Maximum number of addresses that a member gives for itself, so that they fit into its hello.
pub(crate) const HELLO_URLS_MAX: usize = 8;
/// A longer address is left out. No host name is that long.
const HELLO_URL_BYTES: usize = 300;

/// The members' addresses: from this member's log, which may be behind, and from the connected members
/// themselves.
#[derive(Debug)]
pub struct Addresses {
    own: MemberId,
    /// This member's addresses in its flags and in its log. They differ after a move, until the log has the
    /// new ones.
    own_urls: [Vec<String>; 2],
    configured: BTreeMap<MemberId, Vec<String>>,
    /// Bounded by [`super::MEMBERS_SEEN_MAX`].
    reported: BTreeMap<MemberId, Vec<String>>,
}

impl Addresses {
    /// `flags`: the addresses in this member's flags.
    #[must_use]
    pub const fn new(own: MemberId, flags: Vec<String>) -> Self {
        Self { own, own_urls: [flags, Vec::new()], configured: BTreeMap::new(), reported: BTreeMap::new() }
    }

    /// The addresses that this member gives for itself.
    #[must_use]
    pub fn own_urls(&self) -> Vec<String> {
        let [flags, log] = &self.own_urls;
        flags
            .iter()
            .chain(log.iter().filter(|url| !flags.contains(url)))
            .filter(|url| url.len() <= HELLO_URL_BYTES)
            .take(HELLO_URLS_MAX)
            .cloned()
            .collect()
    }

    /// Takes over a new configuration from the log.
    pub fn configure(&mut self, configuration: &Configuration) {
        self.configured.clone_from(&configuration.peer_urls);
        if let Some(urls) = self.configured.remove(&self.own) {
            self.own_urls[1] = urls;
        }
    }

    /// A member has connected and gave its addresses.
    pub fn connected(&mut self, member: MemberId, urls: &[String]) {
        self.reported.insert(member, urls.iter().take(HELLO_URLS_MAX).cloned().collect());
    }

    /// The last connection of a member has closed.
    pub fn disconnected(&mut self, member: MemberId) {
        self.reported.remove(&member);
    }

    /// The members to connect to, each with its possible addresses.
    #[must_use]
    pub fn members(&self) -> BTreeMap<MemberId, Vec<&String>> {
        let members = self.configured.keys().chain(self.reported.keys());
        members.map(|member| (*member, self.of(*member).collect())).collect()
    }

    /// All possible addresses of a member, without duplicates.
    pub fn of(&self, member: MemberId) -> impl Iterator<Item = &String> {
        let configured = self.configured.get(&member).map_or(&[][..], Vec::as_slice);
        let reported = self.reported.get(&member).map_or(&[][..], Vec::as_slice);
        configured.iter().chain(reported.iter().filter(|url| !configured.contains(url)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{format, vec};

    #[test]
    fn addresses_in_a_hello_are_limited() {
        let urls: Vec<String> = (1..100).map(|port| format!("http://a:{port}")).collect();
        assert_eq!(Addresses::new(MemberId(1), urls.clone()).own_urls(), urls[..HELLO_URLS_MAX]);
    }

    #[test]
    fn addresses_come_from_the_log_and_from_the_member() {
        let mut addresses = Addresses::new(MemberId(1), vec!["new".into()]);
        let configured = [(1, "old"), (2, "b")].map(|(member, url)| (MemberId(member), vec![url.into()]));
        addresses.configure(&Configuration { peer_urls: configured.into(), ..Configuration::default() });
        assert_eq!(addresses.own_urls(), ["new", "old"]);
        addresses.connected(MemberId(2), &["moved".into(), "b".into()]);
        addresses.connected(MemberId(3), &["c".into()]);
        let members = |addresses: &Addresses| format!("{:?}", addresses.members());
        assert_eq!(members(&addresses), r#"{MemberId(2): ["b", "moved"], MemberId(3): ["c"]}"#);
        addresses.disconnected(MemberId(2));
        addresses.disconnected(MemberId(3));
        assert_eq!(members(&addresses), r#"{MemberId(2): ["b"]}"#);
    }
}
