//! The handshake between members. The connecting member sends its identity and the id of the member that it
//! expects to reach. The other member responds with its own identity, or rejects the connection. A process
//! that does not know its id yet asks for the members of the cluster instead, and receives nothing else.
//!
//! This format is frozen, because members of two releases connect during an upgrade. A new release appends
//! fields to [`Hello`] and variants to [`HelloReply`], and accepts messages without them. An old release
//! ignores unknown fields at the end. A frame with another protocol version is rejected with a reply that
//! its sender can read: see [`rejection_of_version`].

pub use quorate_core::cluster::admission::{Channel, PeerIdentity};
use quorate_core::{
    cluster::admission::{AdmissionError, Dismissal, REMOVED, Roster},
    cluster::auto_join::Application,
    storage::codec,
    types::{ClusterId, MemberId},
};
use serde::{Deserialize, Serialize};

/// The first bytes of each connection between members, after its HTTP upgrade.
pub const MAGIC: &[u8; 8] = b"QUORATE\n";
/// The first bytes before a [`Question`]. The response is one frame with the bytes of the answer.
pub const QUESTION: &[u8; 8] = b"QUORATE=";
/// The first bytes before a [`JoinRequest`]. The response is a [`quorate_core::cluster::auto_join::JoinReply`].
pub const JOIN: &[u8; 8] = b"QUORATE+";
/// The version of the frames on a peer connection.
pub const PROTOCOL: u8 = 2;
/// The error of both sides if one of them has version 1.
pub const MIXED_WITH_FIRST_CANDIDATE: &str = "a member of 0.1.0-rc.1 cannot form a cluster with one of a later release: \
    save a snapshot, stop all members, and start them all with the new program";

/// The first frame of a connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// The claims of the sender, which the receiver checks.
    pub from: PeerIdentity,
    /// The member that the sender expects at this address.
    pub to: MemberId,
    /// The kind of messages that the connection will carry.
    pub channel: Channel,
    /// The URLs of the sender. The receiver may not know this member or its new address.
    pub peer_urls: Vec<String>,
}

impl Hello {
    /// The first bytes of the connection.
    #[must_use]
    pub fn opening(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        codec::encode(PROTOCOL, self, &mut out);
        out
    }

    /// Whether the receiver must pass [`quorate_core::member::LogInput::Superseded`] to its log half.
    #[must_use]
    pub fn supersedes(&self, receiver: MemberId, roster: &Roster, rejection: &AdmissionError) -> bool {
        !roster.is_superseded
            && rejection.proves_newer_cluster(roster, self.to == receiver && self.from.has_leader)
    }

    /// Adds to the verdict of the admission that the hello must be meant for the member that has received it.
    ///
    /// # Errors
    /// The sender is not admitted, or expects a different member at this address.
    pub fn check(
        &self,
        ours: ClusterId,
        receiver: MemberId,
        admitted: Result<(), AdmissionError>,
    ) -> Result<(), PeerRejection> {
        // A process must learn that it is no member, even if all members that it knows were replaced.
        let is_no_member = matches!(
            admitted,
            Err(AdmissionError::Removed
                | AdmissionError::Dismissed(_, Dismissal::LeftBehind(_))
                | AdmissionError::OtherLineage(..)
                | AdmissionError::Superseded(..))
        );
        if self.to == receiver || is_no_member {
            return Ok(admitted?);
        }
        let member = self.from.member;
        let theirs = self.from.cluster;
        Err(PeerRejection::Rejected(if theirs == ours {
            format!(
                "this URL belongs to member {receiver}, not to member {}; check the peer URLs with `quorate \
                 member list`",
                self.to
            )
        } else {
            // Another cluster token changes the IDs of the members, too.
            AdmissionError::OtherCluster { member, ours, theirs }.to_string()
        }))
    }
}

/// The response to a first frame of another protocol version. Later releases read the versions of earlier ones, and
/// [`HelloReply::Rejected`] is equal in all.
#[must_use]
pub fn rejection_of_version(found: u8) -> (String, bytes::Bytes) {
    let release = env!("CARGO_PKG_VERSION");
    let reason = if found < PROTOCOL {
        MIXED_WITH_FIRST_CANDIDATE.to_owned()
    } else {
        let error = codec::FrameError::Version { found, newest: PROTOCOL };
        format!("release {release} cannot read the first message of this connection: {error}")
    };
    let reply = codec::encoded(found.min(PROTOCOL), &HelloReply::Rejected(reason.clone()));
    (reason, reply)
}

/// Checks that the expected member has accepted a hello.
///
/// # Errors
/// A different member has answered.
pub fn check_answerer(peer: &PeerIdentity, expected: MemberId) -> Result<(), PeerRejection> {
    if peer.member == expected {
        return Ok(());
    }
    Err(PeerRejection::Rejected(format!(
        "member {} answered at a URL of member {expected}; check the peer URLs with `quorate member list`",
        peer.member
    )))
}

/// A question of the web console.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Question {
    /// The URLs of the sender, for the check of its certificate.
    pub peer_urls: Vec<String>,
    /// Only the console knows this format.
    pub body: Vec<u8>,
}

/// A request between a starting process and a member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum JoinRequest {
    /// The sender wants to join, and needs the list of members. With an application, it adds itself first, see
    /// [`quorate_core::cluster::auto_join`]. Without one, an operator has added it.
    Join(Option<Application>),
    /// A sponsor with these URLs asks which applicant runs at the address.
    Identify(Vec<String>),
    /// A starting process asks for a [`quorate_core::cluster::start::Presence`].
    Describe {
        /// The URLs of the sender, for the check of its certificate.
        peer_urls: Vec<String>,
        /// See [`quorate_core::cluster::auto_join::token_checksum`].
        token: u32,
    },
}

/// The response to a hello. Either side also sends it before it closes a connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HelloReply {
    /// The identity of the process that accepts the connection.
    Accepted(PeerIdentity),
    /// Rejected for now.
    Rejected(String),
    /// Rejected: the process must not run with this data.
    Banned(String),
    /// Rejected: the member was removed from the cluster.
    Removed,
    /// Rejected: the process must stop if its log confirms this evidence.
    Dismissed(MemberId, Dismissal),
}

/// The reason why a connection is rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PeerRejection {
    /// The process may try again, see [`HelloReply::Rejected`].
    #[error("{0}")]
    Rejected(String),
    /// The process must not run with its data, see [`HelloReply::Banned`].
    #[error("{0}")]
    Banned(String),
    /// The member can never connect again, see [`HelloReply::Removed`].
    #[error("{REMOVED}")]
    Removed,
    /// The process must check this evidence, see [`HelloReply::Dismissed`].
    #[error("{}", .1.explain(*.0))]
    Dismissed(MemberId, Dismissal),
}

impl From<AdmissionError> for PeerRejection {
    fn from(rejection: AdmissionError) -> Self {
        match rejection {
            AdmissionError::Removed => Self::Removed,
            AdmissionError::Dismissed(member, dismissal) => Self::Dismissed(member, dismissal),
            rejection if rejection.is_final() => Self::Banned(rejection.to_string()),
            rejection => Self::Rejected(rejection.to_string()),
        }
    }
}

impl PeerRejection {
    /// The reply that informs the rejected process.
    #[must_use]
    pub fn into_reply(self) -> HelloReply {
        match self {
            Self::Rejected(reason) => HelloReply::Rejected(reason),
            Self::Banned(reason) => HelloReply::Banned(reason),
            Self::Removed => HelloReply::Removed,
            Self::Dismissed(member, dismissal) => HelloReply::Dismissed(member, dismissal),
        }
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the tests make up a member")]
mod tests {
    use super::*;
    use quorate_core::{
        cluster::admission::{ClusterMember, ClusterMembers},
        cluster::auto_join::JoinReply,
        types::{Incarnation, LineageId},
    };

    fn identity() -> PeerIdentity {
        PeerIdentity {
            cluster: ClusterId(0x1122_3344_5566_7788),
            member: MemberId(0x99aa),
            release: "0.1.0".into(),
            incarnation: Incarnation(3),
            process: 0xbbcc,
            fresh: true,
            restored: None,
            lineage: Some(LineageId(0x7f)),
            is_imported: false,
            has_leader: true,
            token: None,
        }
    }

    fn encoded(body: &impl Serialize) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::encode(PROTOCOL, body, &mut bytes);
        bytes
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn the_encoding_of_hello_messages_is_stable() {
        let hello = Hello {
            from: identity(),
            to: MemberId(0xddee),
            channel: Channel::Bulk,
            peer_urls: vec!["http://a:1".into()],
        };
        insta::assert_snapshot!(hex(&hello.opening()), @"51554f524154450a2e000000a7dd1b310288ef99abc5e88c9111aab30205302e312e3003ccf7020100017f000100eebb0301010a687474703a2f2f613a31");
        insta::assert_snapshot!(hex(&encoded(&HelloReply::Accepted(identity()))), @"1f000000c1748bd9020088ef99abc5e88c9111aab30205302e312e3003ccf7020100017f000100");
        insta::assert_snapshot!(hex(&encoded(&HelloReply::Rejected("no".into()))), @"050000001249e8ec0201026e6f");
        insta::assert_snapshot!(hex(&encoded(&HelloReply::Banned("no".into()))), @"050000002bc0ca8e0202026e6f");
        insta::assert_snapshot!(hex(&encoded(&HelloReply::Removed)), @"02000000c8b474c50203");
        let member = ClusterMember {
            member: MemberId(5),
            peer_urls: vec!["http://a:1".into()],
            is_learner: true,
            has_started: false,
        };
        let members =
            ClusterMembers { cluster: ClusterId(7), members: vec![member], lineage: Some(LineageId(0x7f)) };
        insta::assert_snapshot!(hex(&encoded(&JoinReply::Accepted(members))), @"15000000e4138dd30202070105010a687474703a2f2f613a310100017f");
        insta::assert_snapshot!(hex(&encoded(&JoinReply::Wait("no".into()))), @"0500000059d28f4a0204026e6f");
    }

    /// A hello with a field that a newer release might append.
    #[derive(Serialize)]
    struct NewerHello(Hello, Vec<u64>);

    #[test]
    fn unknown_fields_at_the_end_of_a_hello_are_ignored() {
        let hello = Hello {
            from: identity(),
            to: MemberId(0xddee),
            channel: Channel::Control,
            peer_urls: vec!["http://a:1".into()],
        };
        let bytes = encoded(&NewerHello(hello.clone(), vec![1, 2, 3]));
        assert_eq!(codec::decode::<Hello>(PROTOCOL, &bytes, 4_096), Ok((hello, bytes.len())));
    }
}
