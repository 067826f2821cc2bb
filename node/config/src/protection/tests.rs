use crate::{Config, tests::read_with};

/// Clients and peers use TLS, and need no certificate. A further indented line belongs to the block of the clients.
const TLS: &str = "listen-client-urls: https://127.0.0.1:1\nlisten-peer-urls: https://127.0.0.1:2\n\
                   peer-transport-security: {cert-file: p, key-file: q}\n\
                   client-transport-security:\n  cert-file: c\n  key-file: k\n";

/// `beside` has flags and variables, each as `NAME=VALUE`. An error calls the file `FILE`.
fn start(text: &str, beside: &[&str]) -> Result<Config, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let path = file.path().to_str().unwrap();
    let (mut flags, variables): (Vec<&str>, Vec<&str>) =
        beside.iter().partition(|word| word.starts_with('-'));
    flags.extend(["--config-file", path]);
    let variables = Vec::from_iter(variables.iter().map(|variable| variable.split_once('=').unwrap()));
    read_with(&flags, &variables).map_err(|usage| usage.message.replace(path, "FILE"))
}

#[test]
fn a_protective_flag_or_variable_beside_a_file_stops_the_start_until_the_file_has_it() {
    for (flag, value) in [
        ("encryption-key-file", "keys"),
        ("backup-encryption-key-file", "keys"),
        ("users-file", "users"),
        ("backup-to", "s3://bucket"),
        ("backup-retention", "720h"),
        ("restore-from", "backup"),
        ("audit-log", "audit"),
        ("client-crl-file", "revoked"),
        ("tls-min-version", "TLS1.3"),
        ("enable-v2", "false"),
        ("auth-token-ttl", "10"),
    ] {
        for source in [format!("--{flag}"), crate::given::variable(flag)] {
            let beside = format!("{source}={value}");
            let expected = format!(
                "{source} protects this member, but would be ignored, because with --config-file, all settings come \
                 from the file. Remove it, and to keep its protection, write its value into FILE as `{flag}` at the \
                 top level"
            );
            assert_eq!(start(TLS, &[&beside]).unwrap_err(), expected);
            start(&format!("{TLS}{flag}: {value}"), &[&beside]).unwrap();
        }
    }
    assert!(start("backup-to: here", &["--backup-to=there"]).is_err());
    assert!(start("", &["ETCD_LISTEN_CLIENT_URLS=https://127.0.0.1:1"]).is_err());
    assert_eq!(start("", &["--users-file=u", "ETCD_BACKUP_TO=b"]).unwrap_err().lines().count(), 2);
}

#[test]
fn the_error_for_a_misplaced_protective_setting_names_its_place() {
    let top = |name: &str| format!("`{name}` at the top level");
    let clients = |name: &str| format!("`{name}` in the block `client-transport-security`");
    let peers = |name: &str| format!("`{name}` in the block `peer-transport-security`");
    for (more, place) in [
        ("encryption_key_file: k", top("encryption-key-file")),
        ("encryptionKeyFile: k", top("encryption-key-file")),
        ("encyption-key-file: k", top("encryption-key-file")),
        ("encryption: {key-file: k}", top("encryption-key-file")),
        ("user-file: u", top("users-file")),
        ("--users-file: u", top("users-file")),
        ("ETCD_USERS_FILE: u", top("users-file")),
        ("  users-file: u", top("users-file")),
        ("socket-options: {users-file: u}", top("users-file")),
        ("extra: [{more: {users-file: u}}]", top("users-file")),
        ("---\nusers-file: u", top("users-file")),
        ("backup: {to: b}", top("backup-to")),
        ("backup_retention: 30", top("backup-retention")),
        ("  crl-file: r", top("client-crl-file")),
        ("client-cert-auth: true", clients("client-cert-auth")),
        ("  client_cert_auth: yes", clients("client-cert-auth")),
        ("client-transport-security.client-cert-auth: true", clients("client-cert-auth")),
        ("tls: {client-cert-auth: true}", clients("client-cert-auth")),
        ("  ca-file: a", clients("trusted-ca-file")),
        ("  trusted-ca-file: a\ntrusted-ca-file: b", clients("trusted-ca-file")),
        (
            "  trusted-ca-file: a\nclient-transport-security: {cert-file: c, key-file: k}",
            clients("trusted-ca-file"),
        ),
        ("  trusted-ca-file: a\nclient-cert-allowed-cn: [shop]", clients("allowed-cn")),
        ("  trusted-ca-file: a\n  client-cert-allowed-cn: shop", clients("allowed-cn")),
        ("peer-client-cert-auth: true", peers("client-cert-auth")),
        ("peer_transport_security: {trusted-ca-file: a}", peers("trusted-ca-file")),
        ("Peer-Transport-Security: {cert-allowed-cn: m}", peers("allowed-cn")),
    ] {
        let error = start(&format!("{TLS}{more}"), &[]).expect_err(more);
        assert!(
            error.contains(" in FILE protects this member") && error.ends_with(&place),
            "{more}: {error}"
        );
    }
}

#[test]
fn harmless_settings_stay_ignored() {
    for more in [
        "snapshot_count: 5\nodd: {name: a}",
        "client-cert-auth: false\ntrusted-ca-file:\npeer-trusted-ca-file: ''",
        "cert-file: other\nclient_cert_file: other",
        "  trusted-ca-file: a\ntrusted-ca-file: a",
        "  trusted-ca-file: a\n  trusted-ca-file: b",
        "users-file: u\nusers_file: u",
        "---\nname: b",
    ] {
        start(&format!("{TLS}{more}"), &[]).expect(more);
    }
    let shared = "x: &x {cert-file: c, key-file: k, trusted-ca-file: a}\nlisten-client-urls: https://127.0.0.1:1\n\
                  listen-peer-urls: https://127.0.0.1:2\nclient-transport-security: *x\n\
                  peer-transport-security: {<<: *x, trusted-ca-file: b}";
    start(shared, &[]).unwrap();
    start("client-cert-auth: true\npeer-trusted-ca-file: a", &[]).expect("no URL has TLS");
    let beside = [
        "--bcrypt-cost=4",
        "--backup-retention=1h",
        "--enable-v2=true",
        "ETCD_DATA_DIR=d",
        "ETCD_USERS_FILE=",
    ];
    assert_eq!(start(TLS, &beside).unwrap().warnings.len(), 4);
}

#[test]
fn a_misspelt_protective_variable_stops_the_start() {
    for (name, meant) in [
        ("ETCD_ENCRYPTION_KEYFILE", "ETCD_ENCRYPTION_KEY_FILE"),
        ("ETCD_USER_FILE", "ETCD_USERS_FILE"),
        ("QUORATE_BACKUP_TO", "ETCD_BACKUP_TO"),
    ] {
        let error = read_with(&[], &[(name, "secret")]).unwrap_err().message;
        assert!(error.starts_with(name) && error.contains(meant) && !error.contains("secret"), "{error}");
        assert!(start("", &[&format!("{name}=secret")]).is_err());
    }
    let secure = ["--listen-metrics-urls=https://127.0.0.1:1", "--cert-file=c", "--key-file=k"];
    for name in
        ["ETCD_CA_FILE", "ETCD_CACERT", "ETCD_KEYFILE", "ETCD_BACKUP_DIR", "ETCD_USER", "QUORATE_PORT"]
    {
        read_with(&secure, &[(name, "of another program")]).expect(name);
    }
}

#[test]
fn an_empty_value_turns_no_protection_off() {
    for (name, _) in super::NEVER_EMPTY {
        let error = read_with(&[&format!("--{name}=")], &[]).unwrap_err().message;
        assert!(error.starts_with(&format!("--{name} is empty: give ")), "{error}");
        for value in ["", "''", "null"] {
            let error = start(&format!("{name}: {value}"), &[]).unwrap_err();
            assert!(error.starts_with(&format!("{name} in FILE is empty: give ")), "{error}");
        }
    }
}
