//! Errors about features that only etcd has name the feature and its replacement.

use super::quorate;
use std::process::Command;

const UNIX_ADVICE: &str =
    "does not support unix:// and unixs:// between members: use an http:// or https:// peer URL";

/// Runs a command line that must fail with exit code 1, and returns its error output.
fn error_of(line: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(quorate());
    let output = command.args(line.split_whitespace()).current_dir(&folder).env_clear().output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{line}: {text}");
    text
}

#[test]
fn proxy_commands_name_a_replacement() {
    for (command, instead) in [("gateway", "TCP load balancer"), ("grpc-proxy", "with the program of etcd")] {
        for rest in ["", "--help", "start --endpoints=a:2379,b:2379 --listen-addr 127.0.0.1:23790"] {
            let error = error_of(&format!("{command} {rest}"));
            assert!(error.contains(&format!("does not support etcd's command {command:?}")), "{error}");
            assert!(error.contains("client URLs of all members") && error.contains(instead), "{error}");
        }
    }
}

#[test]
fn a_member_does_not_listen_for_peers_on_a_unix_socket() {
    for url in ["unix://a:1", "unixs://a:1"] {
        let error = error_of(&format!("--listen-peer-urls http://127.0.0.1:0,{url}"));
        assert!(error.contains(&format!("--listen-peer-urls has {url}")), "{error}");
        assert!(error.contains(UNIX_ADVICE), "{error}");
    }
}

#[test]
fn a_cluster_with_a_unix_peer_url_is_not_created() {
    let start = "--listen-peer-urls http://127.0.0.1:0 --listen-client-urls http://127.0.0.1:0 \
                 --advertise-client-urls http://127.0.0.1:1";
    let join = format!("{start} --initial-cluster-state existing");
    for command in [start, &join, "snapshot restore backup.db"] {
        for (own, other, rejected) in [
            ("unix://a:1", "http://127.0.0.1:2", "a=unix://a:1"),
            ("http://127.0.0.1:1", "unixs://b:2", "b=unixs://b:2"),
        ] {
            let error = error_of(&format!(
                "{command} --name a --initial-advertise-peer-urls {own} --initial-cluster a={own},b={other}"
            ));
            assert!(error.contains(&format!("--initial-cluster has {rejected}")), "{command}: {error}");
            assert!(error.contains(UNIX_ADVICE), "{command}: {error}");
        }
    }
}
