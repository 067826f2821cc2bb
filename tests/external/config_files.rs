//! Gives the same generated configuration files to etcd and to Quorate, and compares the clients that both admit.

use harness::{
    authority::{Authority, Pair},
    prelude::*,
    random::Random,
    secured::caller::{Caller, read_until_closed},
};
use std::fs;

/// Each file begins like this. The words in capitals are replaced.
const BASE: &str = "name: m1\ndata-dir: $DATA\nlisten-client-urls: http://$PLAIN,https://$SECURE\n\
                    listen-peer-urls: https://$PEER\ninitial-advertise-peer-urls: https://$PEER\n\
                    initial-cluster: m1=https://$PEER\nheartbeat-interval: 20\nelection-timeout: 100\n";

/// Lines in a block for TLS, after those for its certificate.
const INSIDE: [&[&str]; 10] = [
    &[],
    &["trusted-ca-file: $CA", "client-cert-auth: true"],
    &["Trusted-CA-File: $CA", "Client-Cert-Auth: yes"],
    &["trusted-ca-file: $OTHER", "trusted-ca-file: $CA"],
    &["trusted-ca-file: $CA", "TRUSTED-CA-FILE: $OTHER"],
    &["trusted-ca-file: $CA", "<<: {trusted-ca-file: $OTHER}"],
    &["<<: {trusted-ca-file: $OTHER}", "trusted-ca-file: $CA"],
    &["trusted-ca-file: $CA", "allowed-cn: [app]"],
    &["trusted-ca-file: $CA", "peer-cert-file: missing", "inner: {cert-file: missing}"],
    &["Trusted-Ca-File: $CA", "trusted-ca-file:", "client-cert-allowed-cn: ''"],
];

/// Lines after the blocks.
const OUTSIDE: [&str; 10] = [
    "",
    "trusted-ca-file:\npeer-trusted-ca-file: ''",
    "client-cert-auth: false\nsnapshot_count: 1",
    "cert-file: missing\nexperimental-peer-skip-client-san-verification: true",
    "Client-Transport-Security: {trusted-ca-file: $OTHER}",
    "quota-backend-bytes: 0\nquota-backend-bytes: 8e+09",
    "Quota-Backend-Bytes: 8_589_934_592\nproxy: off\npre-vote: no",
    "quota-backend-bytes: 010000000000\n---",
    "---\nquota-backend-bytes: 1\nclient-transport-security: {cert-file: missing}",
    "ClientTLSInfo: {AllowedCN: app}\nclient-transport-security: {cert-file: $CERT, key-file: $KEY, trusted-ca-file: $CA, \
     client-cert-auth: true}",
];

/// The ways in which editors save a file.
const SAVED: [fn(String) -> Vec<u8>; 4] = [
    String::into_bytes,
    |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes(),
    |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    |text| format!("---\n{}", text.replace(": ", ":\t")).into_bytes(),
];

/// Files that mean something else, each with its reason. docs/reference/differences.md has them, too.
const DIFFERENT: [(&[&str], &str, &str); 7] = [
    (
        &["trusted-ca-file: $CA"],
        "client-crl-file: $REVOKED",
        "etcd has no documented setting for such a list",
    ),
    (&["trusted-ca-file: $CA", "allowed-cn: ['app,stranger']"], "", "a flag cannot express this name"),
    (&[], "trusted-ca-file: $CA\nclient-cert-auth: true", "etcd ignores settings beside their block"),
    (&["trusted_ca_file: $CA"], "", "etcd ignores a misspelt setting"),
    (
        &["trusted-ca-file: $CA"],
        "client-transport-security: {cert-file: $CERT, key-file: $KEY}",
        "etcd ignores the first of two blocks",
    ),
    (&[], "proxy: on", "etcd 3.5 would run as a proxy"),
    (&[], "auth-token: ''", "etcd would accept no password"),
];

/// The serial number of the certificate `stranger`.
const REVOKED: u64 = 77;

struct Scene {
    trusted: Authority,
    other: Authority,
    own: Pair,
    callers: [(&'static str, Pair); 3],
}

/// The effects of a file.
#[derive(PartialEq, Eq, Debug)]
struct Meaning {
    admitted: Vec<String>,
    /// `None`: the default, which differs.
    quota: Option<i64>,
}

impl Scene {
    fn new() -> Result<Self> {
        let (trusted, other) = (Authority::new()?, Authority::named("other")?);
        let stranger = trusted.issue_with("stranger", |of| of.serial_number = Some(REVOKED.into()))?;
        let callers =
            [("app", trusted.issue("app")?), ("stranger", stranger), ("foreign", other.issue("foreign")?)];
        Ok(Self { own: trusted.issue("member")?, trusted, other, callers })
    }

    /// `None` if the server does not start.
    async fn meaning(
        &self,
        server: Server,
        text: &str,
        save: fn(String) -> Vec<u8>,
    ) -> Result<Option<Meaning>> {
        let mut cluster = Cluster::prepare(server, 1, &[])?;
        let (file, secure) = (cluster.path("config"), free_address()?);
        let member = &mut cluster.members[0];
        let words = [
            ("$DATA", member.data_dir.display().to_string()),
            ("$PLAIN", member.client.address.clone()),
            ("$SECURE", secure.clone()),
            ("$PEER", member.peer.clone()),
            ("$CA", self.trusted.ca()),
            ("$OTHER", self.other.ca()),
            ("$CERT", self.own.cert.clone()),
            ("$KEY", self.own.key.clone()),
            ("$REVOKED", self.trusted.revoke(&[REVOKED])?),
        ];
        fs::write(
            &file,
            save(words.iter().fold(text.to_owned(), |text, (word, value)| text.replace(word, value))),
        )?;
        member.arguments = vec![format!("--config-file={file}")];
        member.spawn()?;
        if !member.wait_ready_or_end().await? {
            return Ok(None);
        }
        let mut admitted = Vec::new();
        let shown = self.callers.iter().map(|(name, pair)| (*name, Some(pair)));
        for (name, pair) in shown.chain([("anybody", None)]) {
            if Client::tls(&secure, &self.trusted, pair)?.status().await.is_ok() {
                admitted.push(format!("{name} as a client"));
            }
        }
        for (name, pair) in &self.callers {
            let request = b"GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
            if let Ok(stream) =
                Caller::new(&self.trusted, pair, "http/1.1")?.send(&member.peer, request).await
                && read_until_closed(stream).await?.contains("etcdserver")
            {
                admitted.push(format!("{name} as a member"));
            }
        }
        let has_quota = text.split("\n---").next().is_some_and(|first| first.contains("ackend-"));
        Ok(Some(Meaning {
            admitted,
            quota: has_quota.then_some(member.client.status().await?.db_size_quota),
        }))
    }

    /// The meanings in etcd and in Quorate.
    async fn compare(&self, text: &str, save: fn(String) -> Vec<u8>) -> Result<(Meaning, Option<Meaning>)> {
        let (etcd, quorate) = tokio::try_join!(
            self.meaning(Server::Etcd, text, save),
            self.meaning(Server::Quorate, text, save)
        )?;
        Ok((etcd.with_context(|| format!("etcd does not start with\n{text}"))?, quorate))
    }
}

fn text(clients: &[&str], peers: &[&str], outside: &str) -> String {
    let block = |lines: &[&str]| [&["cert-file: $CERT", "key-file: $KEY"], lines].concat().join("\n  ");
    format!(
        "{BASE}client-transport-security:\n  {}\npeer-transport-security:\n  {}\n{outside}\n",
        block(clients),
        block(peers)
    )
}

#[tokio::test]
async fn a_configuration_file_admits_the_same_clients_as_in_etcd() -> Result<()> {
    let (scene, mut random) = (Scene::new()?, Random::new(harness::seed(), 0));
    for _ in 0..sized(2, 20) {
        // Each round has all parts, in other combinations.
        let [to_peers, to_outside, to_saved] = [(); 3].map(|()| random.below(100) as usize);
        for (at, clients) in INSIDE.iter().enumerate() {
            let text = text(
                clients,
                INSIDE[(at + to_peers) % INSIDE.len()],
                OUTSIDE[(at + to_outside) % OUTSIDE.len()],
            );
            let saved = (at + to_saved) % SAVED.len();
            let (etcd, quorate) = scene.compare(&text, SAVED[saved]).await?;
            assert!(!etcd.admitted.is_empty(), "the probes do not work with\n{text}");
            assert_eq!(quorate, Some(etcd), "saved in form {saved}:\n{text}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_configuration_file_with_another_meaning_admits_fewer_clients() -> Result<()> {
    let scene = Scene::new()?;
    for (clients, outside, reason) in DIFFERENT {
        let (etcd, quorate) = scene.compare(&text(clients, &[], outside), SAVED[0]).await?;
        let admitted = quorate.map(|meaning| meaning.admitted).unwrap_or_default();
        assert!(admitted.iter().all(|caller| etcd.admitted.contains(caller)), "{reason}: {admitted:?}");
        assert!(admitted.len() < etcd.admitted.len(), "this is no difference any more: {reason}");
    }
    Ok(())
}
