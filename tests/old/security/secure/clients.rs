//! Clients over TLS.

use super::{
    Authority, Claim, LIMIT, Outcome, Pair, Secured, closed, half_a_hello, output, require, showing,
    trusting, wait_rejected,
};
use crate::{
    harness::process::{Cluster, Server},
    usage::examples,
};
use futures::StreamExt as _;
use quorate_web::proto::etcdserverpb::{
    RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse, kv_client::KvClient,
    watch_client::WatchClient, watch_request::RequestUnion,
};
use rcgen::SanType;
use std::{
    error::Error,
    io::{Read, Write},
    net::TcpStream,
    process::Command,
};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

pub const CLAIMS: &[Claim] = &[
    ("gRPC and HTTP share a TLS port and a plain port", both_protocols),
    ("the Go and Rust clients work with client certificates", other_clients),
    ("curl uses the v2 API with a client certificate", v2_keys),
    ("gRPC clients without a token are the user in their certificate", certified_users),
    ("v2 clients without a password are the user in their certificate", certified_v2_users),
    ("wrong passwords and invalid tokens are rejected and logged", wrong_logins),
    ("clients without a trusted certificate are rejected and logged", certificates),
    ("plain clients on TLS ports and TLS clients on plain ports are rejected", wrong_kind),
    ("unfinished TLS handshakes are closed and do not block others", endless_handshakes),
    ("only clients with an allowed host name are served", named_hosts),
    ("clients with revoked certificates are rejected", revoked),
    ("connected clients are disconnected when their certificate is revoked", revoked_meanwhile),
    ("a replaced certificate is used for new connections only", replaced),
    ("flags select TLS versions and cipher suites", protocols),
    ("clients that offer only TLS 1.0 or 1.1 are rejected and logged", old_protocols),
    ("a member without certificates creates its own", own_certificate),
];

pub const REJECTED: &str = "rejected connection on client endpoint";
const DENIED: &str = "denied a client request";

/// Sends an HTTPS request with curl.
fn curl(address: &str, path: &str, flags: &[&str]) -> Result<String, Box<dyn Error>> {
    let url = format!("https://{address}/{path}");
    Ok(String::from_utf8(output(
        Command::new("curl").args(["-sS", "--fail", "--max-time", "20"]).args(flags).arg(url),
    )?)?)
}

/// Flags of a server that requires client certificates.
pub fn mutual(authority: &Authority) -> Result<Vec<String>, Box<dyn Error>> {
    let trust = vec!["--client-cert-auth".into(), format!("--trusted-ca-file={}", authority.ca())];
    Ok([authority.issue("member")?.flags("cert-file", "key-file"), trust].concat())
}

/// Starts a server that requires client certificates, and issues one for a client.
pub fn known_client(server: Server) -> Result<(Authority, Pair, Secured), Box<dyn Error>> {
    let authority = Authority::new()?;
    let client = authority.issue("client")?;
    let secured = Secured::start(server, &mutual(&authority)?)?;
    Ok((authority, client, secured))
}

fn both_protocols(server: Server) -> Outcome {
    let (authority, client, secured) = known_client(server)?;
    secured.put(&showing(&authority, &client))?;
    let (ca, cert, key) = (authority.ca(), client.cert.as_str(), client.key.as_str());
    let shown = ["--cacert", &ca, "--cert", cert, "--key", key];
    for protocols in [&[][..], &["--http1.1"], &["--no-alpn"], &["--tls-max", "1.2"]] {
        let response = curl(&secured.address, "version", &[&shown, protocols].concat())?;
        require(response.contains("etcdserver"), || format!("{protocols:?}: {response}"))?;
    }
    // `k` and `v` in Base64.
    let response =
        curl(&secured.address, "v3/kv/range", &[&shown[..], &["-d", r#"{"key":"aw=="}"#]].concat())?;
    require(response.contains(r#""value":"dg==""#), || format!("as JSON: {response}"))?;
    // A Rust client, which has another TLS library than etcdctl.
    let pem = |path: &str| std::fs::read(path);
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(pem(&ca)?))
        .identity(Identity::from_pem(pem(cert)?, pem(key)?));
    let endpoint =
        Endpoint::from_shared(format!("https://{}", secured.address))?.tls_config(tls)?.timeout(LIMIT);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let response = runtime.block_on(async {
        let request = RangeRequest { key: "k".into(), ..RangeRequest::default() };
        Ok::<_, Box<dyn Error>>(KvClient::new(endpoint.connect().await?).range(request).await?.into_inner())
    })?;
    require(response.count == 1, || format!("{response:?}"))?;
    secured.cluster.members[0].etcdctl(&["get", "k"]).map(drop)
}

fn other_clients(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let Pair { cert, key } = authority.issue("client")?;
    let secured = Secured::start(server, &mutual(&authority)?)?;
    let url = format!("https://{}", secured.address);
    ["go", "rust"]
        .iter()
        .try_for_each(|language| examples::check_output(language, &[&url, &authority.ca(), &cert, &key]))
}

fn v2_keys(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let client = authority.issue("client")?;
    // etcd 3.7 has no v2 API.
    let server = if server == Server::Etcd { Server::EtcdV2 } else { server };
    let secured = Secured::start(server, &[mutual(&authority)?, vec!["--enable-v2=true".into()]].concat())?;
    let (path, ca) = ("v2/keys/greeting", authority.ca());
    let shown = ["--cacert", &ca, "--cert", &client.cert, "--key", &client.key];
    curl(&secured.address, path, &[&shown[..], &["-X", "PUT", "-d", "value=hello"]].concat())?;
    let response = curl(&secured.address, path, &shown)?;
    require(response.contains(r#""value":"hello""#), || response)?;
    require(curl(&secured.address, path, &shown[..2]).is_err(), || "served without a certificate".into())
}

fn certified_users(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let flags = [mutual(&authority)?, vec!["--bcrypt-cost=4".into()]].concat();
    let guard = |secured: &Secured| {
        let steps = [
            "user add root:r",
            "user add alice:a",
            "user add bob:b",
            "role add app",
            "role grant-permission app readwrite k",
        ];
        let steps = steps.iter().chain(&["user grant-role alice app", "auth enable"]);
        steps.copied().try_for_each(|step| {
            secured.cluster.members[0].etcdctl(&step.split(' ').collect::<Vec<_>>()).map(drop)
        })
    };
    let secured = Secured::start(server, &flags)?;
    guard(&secured)?;
    let as_named = |name: &str| Ok::<_, Box<dyn Error>>(showing(&authority, &authority.issue(name)?));
    let fails_with = |result: Result<(), String>, why: &str| {
        require(result.as_ref().is_err_and(|error| error.contains(why)), || {
            format!("{result:?}, not {why:?}")
        })
    };
    secured.put(&as_named("alice")?)?;
    secured.put(&as_named("root")?)?;
    for name in ["bob", "nobody"] {
        fails_with(secured.put(&as_named(name)?), "permission denied")?;
    }
    // A token takes precedence over the certificate.
    let with_login = |name: &str, login: &str| {
        Ok::<_, Box<dyn Error>>([as_named(name)?, vec![format!("--user={login}")]].concat())
    };
    secured.put(&with_login("nobody", "alice:a")?)?;
    fails_with(secured.put(&with_login("root", "bob:b")?), "permission denied")?;
    let Pair { cert, key } = authority.issue("alice")?;
    let url = format!("https://{}/v3/kv/range", secured.address);
    let mut asking = Command::new("curl");
    asking.args([
        "-sS",
        "--max-time",
        "20",
        "--cacert",
        &authority.ca(),
        "--cert",
        &cert,
        "--key",
        &key,
        "-d",
        r#"{"key":"aw=="}"#,
        &url,
    ]);
    let response = String::from_utf8(output(&mut asking)?)?;
    require(response.starts_with("CommonName of client"), || format!("as JSON: {response}"))?;

    let flags: Vec<_> = flags.into_iter().filter(|flag| flag != "--client-cert-auth").collect();
    let secured = Secured::start(server, &flags)?;
    guard(&secured)?;
    fails_with(secured.put(&as_named("alice")?), "user name is empty")
}

fn wrong_logins(server: Server) -> Outcome {
    const LOGIN: &str = r#"{"name":"alice","password":"guess"}"#;
    let cluster = Cluster::start(server, 1, &["--bcrypt-cost=4"])?;
    let member = &cluster.members[0];
    for step in ["user add root:r", "user grant-role root root", "user add alice:a", "auth enable"] {
        member.etcdctl(&step.split(' ').collect::<Vec<_>>())?;
    }
    let request = |path: &str, flags: &[&str]| {
        let url = format!("http://{}/{path}", member.client);
        Ok::<_, Box<dyn Error>>(String::from_utf8(output(
            Command::new("curl").args(["-sS", "--max-time", "20"]).args(flags).arg(url),
        )?)?)
    };
    let rejections = [
        ("v3/auth/authenticate", vec!["-d", LOGIN], "authentication failed, invalid user ID or password"),
        (
            "v3/kv/range",
            vec!["-H", "Authorization: nobody.1", "-d", r#"{"key":"aw=="}"#],
            "invalid auth token",
        ),
    ];
    for (path, flags, why) in rejections {
        let response = request(path, &flags)?;
        require(response.contains(why), || format!("{path}: {response}"))?;
    }
    if server == Server::Quorate {
        wait_rejected(&cluster, DENIED, ["", "wrong user name or password"], "alice")?;
        wait_rejected(&cluster, DENIED, ["", "unknown or expired token"], "")?;
    }
    Ok(())
}

fn certified_v2_users(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let server = if server == Server::Etcd { Server::EtcdV2 } else { server };
    let secured = Secured::start(server, &[mutual(&authority)?, vec!["--enable-v2=true".into()]].concat())?;
    let put = |path: &str, body: &str, login: &str| {
        let url = format!("http://{}/v2/{path}", secured.cluster.members[0].client);
        output(Command::new("curl").args([
            "-sS",
            "--fail",
            "--max-time",
            "20",
            "-X",
            "PUT",
            "-d",
            body,
            "-u",
            login,
            &url,
        ]))
    };
    for (path, body) in [
        ("keys/web", "value=hello"),
        ("auth/users/root", r#"{"user":"root","password":"r"}"#),
        ("auth/roles/web", r#"{"role":"web","permissions":{"kv":{"read":["/web"],"write":[]}}}"#),
        ("auth/users/ann", r#"{"user":"ann","password":"a","roles":["web"]}"#),
        ("auth/enable", ""),
        ("auth/roles/guest", r#"{"role":"guest","revoke":{"kv":{"read":["/*"],"write":["/*"]}}}"#),
    ] {
        put(path, body, "root:r")?;
    }
    let get = |name: &str, login: &[&str]| {
        let Pair { cert, key } = authority.issue(name)?;
        curl(
            &secured.address,
            "v2/keys/web",
            &[&["--cacert", &authority.ca(), "--cert", &cert, "--key", &key], login].concat(),
        )
    };
    for (name, login) in [("ann", &[][..]), ("root", &[]), ("nobody", &["-u", "ann:a"])] {
        let response = get(name, login)?;
        require(response.contains("hello"), || format!("{name}: {response}"))?;
    }
    for (name, login) in [("nobody", &[][..]), ("root", &["-u", "ann:wrong"])] {
        require(get(name, login).is_err(), || format!("{name} was served"))?;
    }
    Ok(())
}

fn certificates(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let own = authority.issue("member")?;
    let expired = authority.issue_with("expired", |params| {
        (params.not_before, params.not_after) =
            (rcgen::date_time_ymd(2001, 1, 1), rcgen::date_time_ymd(2002, 1, 1));
    })?;
    // `--trusted-ca-file` alone also makes client certificates mandatory.
    let flags = [own.flags("cert-file", "key-file"), vec![format!("--trusted-ca-file={}", authority.ca())]];
    let secured = Secured::start(server, &flags.concat())?;
    let unknown = ["unknown authority"; 2];
    for (flags, reasons, client) in [
        (trusting(&authority), ["didn't provide a certificate", "no client certificate was presented"], ""),
        (showing(&authority, &Authority::named("another")?.issue("stranger")?), unknown, "CN=stranger"),
        (showing(&authority, &Authority::new()?.issue("forger")?), unknown, "CN=forger"),
        (showing(&authority, &expired), ["has expired", "certificate expired"], "CN=expired"),
    ] {
        require(secured.rejects(&flags), || format!("served: {flags:?}"))?;
        wait_rejected(&secured.cluster, REJECTED, reasons, client)?;
    }
    Ok(secured.put(&showing(&authority, &authority.issue("client")?))?)
}

fn wrong_kind(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let secured = Secured::start(server, &authority.issue("member")?.flags("cert-file", "key-file"))?;
    let mut plain = TcpStream::connect(&secured.address)?;
    plain.write_all(b"GET /version HTTP/1.1\r\nhost: a\r\n\r\n")?;
    require(!closed(plain)?.contains("etcdserver"), || "a plain request was served on the TLS port".into())?;
    let reasons = ["first record does not look like a TLS handshake", "a request without TLS"];
    wait_rejected(&secured.cluster, REJECTED, reasons, "")?;
    let address = secured.cluster.members[0].client.clone();
    require(curl(&address, "version", &["--cacert", &authority.ca()]).is_err(), || {
        "the plain port accepts TLS".into()
    })?;
    if server == Server::Quorate {
        // etcd logs nothing.
        wait_rejected(
            &secured.cluster,
            REJECTED,
            ["", "received a TLS handshake, but this endpoint does not use TLS"],
            "",
        )?;
    }
    secured.put(&trusting(&authority)).map_err(Into::into)
}

fn endless_handshakes(server: Server) -> Outcome {
    /// More connections than there are threads.
    const CONNECTIONS: usize = 200;
    let authority = Authority::new()?;
    let secured = Secured::start(server, &authority.issue("member")?.flags("cert-file", "key-file"))?;
    let mut endless = Vec::new();
    for _ in 0..CONNECTIONS {
        endless.push(half_a_hello(&secured.address)?);
    }
    secured.put(&trusting(&authority))?;
    endless.into_iter().try_for_each(|stream| closed(stream).map(drop))?;
    wait_rejected(&secured.cluster, REJECTED, ["timeout", "the TLS handshake took longer than 10 s"], "")?;
    secured.put(&trusting(&authority)).map_err(Into::into)
}

fn named_hosts(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let flags = [
        authority.issue("member")?.flags("cert-file", "key-file"),
        vec![
            format!("--trusted-ca-file={}", authority.ca()),
            "--client-cert-allowed-hostname=a.test,b.test".into(),
        ],
    ];
    let secured = Secured::start(server, &flags.concat())?;
    let of = |name: &str, host: &str| {
        authority.issue_with(name, |params| {
            params.subject_alt_names = vec![SanType::DnsName(host.try_into().expect("a name"))]
        })
    };
    secured.put(&showing(&authority, &of("good", "b.test")?))?;
    require(secured.rejects(&showing(&authority, &of("bad", "c.test")?)), || {
        "a client with another host name was served".into()
    })?;
    wait_rejected(&secured.cluster, REJECTED, ["client certificate authentication failed"; 2], "CN=bad")
}

fn revoked(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let client = authority.issue_with("client", |params| params.serial_number = Some(7.into()))?;
    let flags = [
        authority.issue("member")?.flags("cert-file", "key-file"),
        vec![
            format!("--trusted-ca-file={}", authority.ca()),
            format!("--client-crl-file={}", authority.revoke(&[])?),
        ],
    ];
    let secured = Secured::start(server, &flags.concat())?;
    secured.put(&showing(&authority, &client))?;
    authority.revoke(&[7])?;
    require(secured.rejects(&showing(&authority, &client)), || {
        "a client with a revoked certificate was served".into()
    })?;
    wait_rejected(&secured.cluster, REJECTED, ["revoked"; 2], "CN=client")?;
    Ok(secured.put(&showing(&authority, &authority.issue("another")?))?)
}

fn revoked_meanwhile(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let numbered = |name: &str, number: u64| {
        authority.issue_with(name, |params| params.serial_number = Some(number.into()))
    };
    let (leaving, open_watch) = (numbered("leaving", 7)?, numbered("staying", 8)?);
    let flags = [mutual(&authority)?, vec![format!("--client-crl-file={}", authority.revoke(&[])?)]].concat();
    let secured = Secured::start(server, &flags)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let [mut leaving, mut open_watch] = [
        watch(&runtime, &authority, &secured, &leaving)?,
        watch(&runtime, &authority, &secured, &open_watch)?,
    ];
    authority.revoke(&[7])?;
    if server == Server::Quorate {
        let ended = runtime.block_on(async { tokio::time::timeout(LIMIT, leaving.message()).await })?;
        require(ended.is_err(), || format!("a client with a revoked certificate received {ended:?}"))?;
        let closed = "closed connection on client endpoint";
        wait_rejected(&secured.cluster, closed, ["", "the certificate has been revoked"], "leaving")?;
    }
    // etcd keeps both connections open.
    secured.cluster.members[0].etcdctl(&["put", "k", "v"])?;
    let result = runtime.block_on(async { tokio::time::timeout(LIMIT, open_watch.message()).await })??;
    require(result.is_some_and(|result| result.events.len() == 1), || {
        "the client with a valid certificate received no event".into()
    })
}

/// Opens a watch on its own connection.
fn watch(
    runtime: &tokio::runtime::Runtime,
    authority: &Authority,
    secured: &Secured,
    shown: &Pair,
) -> Result<tonic::Streaming<WatchResponse>, Box<dyn Error>> {
    let identity = Identity::from_pem(std::fs::read(&shown.cert)?, std::fs::read(&shown.key)?);
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(std::fs::read(authority.ca())?))
        .identity(identity);
    let endpoint = Endpoint::from_shared(format!("https://{}", secured.address))?.tls_config(tls)?;
    let create = WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    runtime.block_on(async {
        // Keeps the request stream open without further requests.
        let requests = futures::stream::iter([create]).chain(futures::stream::pending());
        let mut responses = WatchClient::new(endpoint.connect().await?).watch(requests).await?.into_inner();
        require(responses.message().await?.is_some_and(|response| response.created), || "no watch".into())?;
        Ok(responses)
    })
}

fn replaced(server: Server) -> Outcome {
    let (before, after) = (Authority::new()?, Authority::new()?);
    let own = before.issue("member")?;
    let secured = Secured::start(server, &own.flags("cert-file", "key-file"))?;
    // The runtime needs its own thread to keep the connection alive.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(std::fs::read(before.ca())?));
    let endpoint =
        Endpoint::from_shared(format!("https://{}", secured.address))?.tls_config(tls)?.timeout(LIMIT);
    let mut connected = KvClient::new(runtime.block_on(endpoint.connect())?);
    let new = after.issue("member")?;
    std::fs::copy(&new.key, &own.key)?;
    std::fs::copy(&new.cert, &own.cert)?;
    secured.put(&trusting(&after))?;
    require(secured.rejects(&trusting(&before)), || "the old certificate is still used".into())?;
    // This client does not trust the new certificate, so the request succeeds only on the old connection.
    let request = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    let response = runtime.block_on(connected.range(request))?.into_inner();
    require(response.count == 1, || format!("{response:?}"))
}

fn protocols(server: Server) -> Outcome {
    let authority = Authority::new()?;
    let (own, ca) = (authority.issue("member")?.flags("cert-file", "key-file"), authority.ca());
    // The cipher suite that etcd requires for HTTP/2.
    let suite = "--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    for (flags, good, bad) in [
        (&["--tls-min-version=TLS1.3"][..], &["--tlsv1.3"][..], &["--tls-max", "1.2"][..]),
        (&["--tls-max-version=TLS1.2"], &["--tls-max", "1.2"], &["--tlsv1.3"]),
        (
            &[suite, "--tls-max-version=TLS1.2"],
            &["--ciphers", "ECDHE-ECDSA-AES128-GCM-SHA256"],
            &["--ciphers", "ECDHE-ECDSA-AES256-GCM-SHA384"],
        ),
    ] {
        let flags = flags.iter().map(ToString::to_string).collect::<Vec<_>>();
        let secured = Secured::start(server, &[own.clone(), flags].concat())?;
        curl(&secured.address, "version", &[&["--cacert", &ca], good].concat())?;
        require(curl(&secured.address, "version", &[&["--cacert", &ca], bad].concat()).is_err(), || {
            format!("accepted: {bad:?}")
        })?;
    }
    Ok(())
}

fn old_protocols(server: Server) -> Outcome {
    const ALERT: u8 = 0x15;
    const FATAL: u8 = 2;
    let authority = Authority::new()?;
    let flags = authority.issue("member")?.flags("cert-file", "key-file");
    for minor in [1, 2] {
        let secured = Secured::start(server, &flags)?;
        // Version, random number, no session, one cipher suite with forward secrecy, no compression, no
        // extensions.
        let hello = [&[3, minor][..], &[7; 32], &[0], &[0, 2, 0xc0, 0x09], &[1, 0], &[0, 0]].concat();
        let length = u8::try_from(hello.len())?;
        let mut stream = TcpStream::connect(&secured.address)?;
        stream.write_all(&[&[0x16, 3, 1, 0, length + 4, 1, 0, 0, length], &hello[..]].concat())?;
        stream.set_read_timeout(Some(LIMIT))?;
        // A record header followed by an alert.
        let mut response = [0; 7];
        stream.read_exact(&mut response)?;
        require(response[0] == ALERT && response[5] == FATAL, || format!("{response:?}"))?;
        wait_rejected(
            &secured.cluster,
            REJECTED,
            [
                "client offered only unsupported versions",
                "the TLS versions that were offered are not enabled",
            ],
            "",
        )?;
        secured.put(&trusting(&authority))?;
    }
    Ok(())
}

fn own_certificate(server: Server) -> Outcome {
    let mut secured = Secured::start(server, &["--auto-tls".into()])?;
    let certificate = secured.cluster.members[0].data_dir.join("fixtures/client/cert.pem");
    let trusting = [format!("--cacert={}", certificate.display())];
    secured.put(&trusting)?;
    let made = std::fs::read(&certificate)?;
    let member = &mut secured.cluster.members[0];
    member.kill()?;
    member.start()?;
    member.wait_ready()?;
    require(std::fs::read(&certificate)? == made, || "the certificate changed after a restart".into())?;
    Ok(secured.put(&trusting)?)
}
