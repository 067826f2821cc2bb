//! etcdctl and curl over TLS.

use super::{after, etcdctl_put, on_both};
use harness::{
    authority::{Authority, Pair},
    prelude::*,
    secured::Secured,
};
use std::{fs, process::Command};

/// The end of the error for curl's exit code of a failed TLS handshake.
const HANDSHAKE_FAILED: &str = "exit status: 35";

fn curl(url: &str, flags: &[&str]) -> Result<String> {
    programs::output(Command::new("curl").args(["-sS", "--fail", "--max-time", "60"]).args(flags).arg(url))
}

/// Sends a request to the TLS listener, with a valid certificate for the common name `name`.
fn curl_as(name: &str, secured: &Secured, path: &str, flags: &[&str]) -> Result<String> {
    let (Pair { cert, key }, ca) = (secured.authority.issue(name)?, secured.authority.ca());
    let shown = ["--cacert", &ca, "--cert", &cert, "--key", &key];
    curl(&format!("https://{}/{path}", secured.address), &[&shown, flags].concat())
}

#[track_caller]
fn assert_fails(response: Result<String>, reason: &str) {
    assert_contains(&response.expect_err(reason).to_string(), &[reason]);
}

#[tokio::test]
async fn grpc_and_http_share_a_tls_port_and_a_plain_port() -> Result<()> {
    on_both(async |server| {
        let secured = Secured::mutual(server, Authority::new()?, &[]).await?;
        let shown = secured.authority.issue("client")?.flags("cert", "key");
        etcdctl_put(&secured.address, &secured.authority.ca(), &shown)?;
        for protocols in [&[][..], &["--http1.1"], &["--no-alpn"], &["--tls-max", "1.2"]] {
            assert_contains(&curl_as("client", &secured, "version", protocols)?, &["etcdserver"]);
        }
        // `k` and `v` in Base64.
        let range = curl_as("client", &secured, "v3/kv/range", &["-d", r#"{"key":"aw=="}"#])?;
        assert_contains(&range, &[r#""value":"dg==""#]);
        // The client of the harness has another TLS library than etcdctl.
        assert_eq!(secured.client_named("client")?.value("k").await?, "v");
        assert_eq!(secured.cluster.members[0].etcdctl(&["get", "k"])?, "k\nv\n");
        assert_contains(&secured.cluster.get_page("/version")?.1, &["etcdserver"]);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_client_that_offers_both_protocols_reaches_grpc_and_pages() -> Result<()> {
    on_both(async |server| {
        let secured = Secured::mutual(server, Authority::new()?, &[]).await?;
        let (empty, large) = (secured.cluster.path("empty"), secured.cluster.path("large"));
        fs::write(&empty, [0; 5])?;
        let call =
            ["-D-", "-o/dev/null", "-Hcontent-type:application/grpc", "--data-binary", &format!("@{empty}")];
        let status = curl_as("client", &secured, "etcdserverpb.Maintenance/Status", &call)?;
        assert_contains(&status, &["HTTP/2 200", "grpc-status: 0"]);
        let value = "dnZ2".repeat(250_000);
        fs::write(&large, format!(r#"{{"key":"aw==","value":"{value}"}}"#))?;
        let own_page = format!("origin: https://{}", secured.address);
        curl_as("client", &secured, "v3/kv/put", &["-H", &own_page, "-d", &format!("@{large}")])?;
        let range = curl_as("client", &secured, "v3/kv/range", &["-i", "-d", r#"{"key":"aw=="}"#])?;
        assert!(range.starts_with("HTTP/2 200") && range.contains(&value), "{range:.200}");
        // The response comes before the end of the request. etcd does not promise that curl gets it.
        if server == Server::Quorate {
            assert_fails(curl_as("client", &secured, "nothing", &["-d", &format!("@{large}")]), "error: 404");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn curl_uses_the_v2_api_with_a_client_certificate() -> Result<()> {
    after(Server::EtcdV2, async |server| {
        let secured = Secured::mutual(server, Authority::new()?, &["--enable-v2=true"]).await?;
        curl_as("client", &secured, "v2/keys/greeting", &["-X", "PUT", "-d", "value=hello"])?;
        assert_contains(&curl_as("client", &secured, "v2/keys/greeting", &[])?, &[r#""value":"hello""#]);
        let url = format!("https://{}/v2/keys/greeting", secured.address);
        assert!(curl(&url, &["--cacert", &secured.authority.ca()]).is_err(), "served without a certificate");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn v2_clients_without_a_password_are_the_user_in_their_certificate() -> Result<()> {
    after(Server::EtcdV2, async |server| {
        let secured = Secured::mutual(server, Authority::new()?, &["--enable-v2=true"]).await?;
        for (path, body) in [
            ("keys/web", "value=hello"),
            ("auth/users/root", r#"{"user":"root","password":"r"}"#),
            ("auth/roles/web", r#"{"role":"web","permissions":{"kv":{"read":["/web"],"write":[]}}}"#),
            ("auth/users/ann", r#"{"user":"ann","password":"a","roles":["web"]}"#),
            ("auth/enable", ""),
            ("auth/roles/guest", r#"{"role":"guest","revoke":{"kv":{"read":["/*"],"write":["/*"]}}}"#),
        ] {
            let url = format!("http://{}/v2/{path}", secured.cluster.address);
            curl(&url, &["-X", "PUT", "-d", body, "-u", "root:r"])?;
        }
        for (name, login) in [("ann", &[][..]), ("root", &[]), ("nobody", &["-u", "ann:a"])] {
            assert_contains(&curl_as(name, &secured, "v2/keys/web", login)?, &["hello"]);
        }
        for (name, login) in [("nobody", &[][..]), ("root", &["-u", "ann:wrong"])] {
            assert_fails(curl_as(name, &secured, "v2/keys/web", login), "returned error: 401");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn flags_select_tls_versions_and_cipher_suites() -> Result<()> {
    // The cipher suite that etcd requires for HTTP/2.
    const SUITE: &str = "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    on_both(async |server| {
        for (flags, good, bad) in [
            (&["--tls-min-version=TLS1.3"][..], &["--tlsv1.3"][..], &["--tls-max", "1.2"][..]),
            (&["--tls-max-version=TLS1.2"], &["--tls-max", "1.2"], &["--tlsv1.3"]),
            (
                &[SUITE, "--tls-max-version=TLS1.2"],
                &["--ciphers", "ECDHE-ECDSA-AES128-GCM-SHA256"],
                &["--ciphers", "ECDHE-ECDSA-AES256-GCM-SHA384"],
            ),
        ] {
            let secured = Secured::start(server, Authority::new()?, flags).await?;
            curl_as("client", &secured, "version", good)?;
            assert_fails(curl_as("client", &secured, "version", bad), HANDSHAKE_FAILED);
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_member_without_certificates_creates_its_own() -> Result<()> {
    on_both(async |server| {
        let mut cluster = Cluster::prepare(server, 1, &["--auto-tls"])?;
        let address = cluster.start_with_tls().await?.remove(0);
        let certificate = cluster.path("m1/fixtures/client/cert.pem");
        etcdctl_put(&address, &certificate, &[])?;
        let created = fs::read(&certificate)?;
        cluster.members[0].restart().await?;
        assert_eq!(fs::read(&certificate)?, created, "the certificate changed after a restart");
        etcdctl_put(&address, &certificate, &[])
    })
    .await
}
