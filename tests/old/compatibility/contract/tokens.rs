//! JSON web tokens: signing, verification and expiry.

use super::{
    Outcome, Setup, TestServer,
    auth::{DENIED, auth, enable_auth, log_in, with_token},
    claims, equal,
    message::{put, range, watch},
    rejected, require,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use quorate_web::proto::etcdserverpb::{
    AuthRoleAddRequest, AuthStatusRequest, AuthUserChangePasswordRequest, AuthUserGetRequest,
    LeaseGrantRequest, MemberListRequest,
};
use serde_json::json;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tonic::Code;

/// An `--auth-token` flag with these options and key files.
macro_rules! keys {
    ($options:literal, $($name:literal: $file:literal),+) => {
        concat!(
            "--auth-token=jwt,",
            $options
            $(, ",", $name, "=", env!("CARGO_MANIFEST_DIR"), "/../web/tests/keys/", $file)+
        )
    };
}

claims![
    Setup::Own(1, &[
        "--bcrypt-cost=4",
        keys!("sign-method=RS256,ttl=10m", "priv-key": "rsa.pem", "pub-key": "rsa-public.pem"),
    ]) => [
        auth_changes_invalidate_signed_tokens_for_key_requests,
    ],
    Setup::Own(1, &["--bcrypt-cost=4", keys!("sign-method=ES256,ttl=2s", "priv-key": "p256.pem")]) => [
        signed_tokens_expire,
    ],
    Setup::Own(1, &["--bcrypt-cost=4", keys!("sign-method=EdDSA", "pub-key": "ed25519-public.pem")]) => [
        members_with_only_a_public_key_accept_external_tokens,
    ],
];

const OLD: &str = "etcdserver: revision of auth store is old";
const INVALID: &str = "etcdserver: invalid auth token";

async fn auth_changes_invalidate_signed_tokens_for_key_requests(server: &mut TestServer) -> Outcome {
    let (root, alice) = enable_auth(server).await?;
    let mut kv = server.kv();
    kv.put(with_token(&alice, put("a", "v"))).await?;
    rejected(kv.put(with_token(&alice, put("z", "v"))).await, Code::PermissionDenied, DENIED)?;
    auth(server).role_add(with_token(&root, AuthRoleAddRequest { name: "other".into() })).await?;
    for token in [&root, &alice] {
        rejected(kv.put(with_token(token, put("a", "v"))).await, Code::InvalidArgument, OLD)?;
        rejected(kv.range(with_token(token, range("a", ""))).await, Code::InvalidArgument, OLD)?;
        // Requests without keys are still accepted.
        server.leases().lease_grant(with_token(token, LeaseGrantRequest { id: 0, ttl: 60 })).await?;
        server.members().member_list(with_token(token, MemberListRequest { linearizable: true })).await?;
    }
    auth(server).user_get(with_token(&root, AuthUserGetRequest { name: "alice".into() })).await?;
    let alice = log_in(server, "alice", "hers").await?;
    kv.put(with_token(&alice, put("a", "v"))).await?;
    let password =
        AuthUserChangePasswordRequest { name: "alice".into(), password: "new".into(), ..Default::default() };
    auth(server).user_change_password(with_token(&root, password)).await?;
    rejected(kv.put(with_token(&alice, put("a", "v"))).await, Code::InvalidArgument, OLD)
}

async fn signed_tokens_expire(server: &mut TestServer) -> Outcome {
    let (_, alice) = enable_auth(server).await?;
    let mut kv = server.kv();
    loop {
        match kv.range(with_token(&alice, range("a", ""))).await {
            Ok(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            ended => return rejected(ended, Code::Unauthenticated, INVALID),
        }
    }
}

async fn members_with_only_a_public_key_accept_external_tokens(server: &mut TestServer) -> Outcome {
    let cannot = "auth: token signing attempted with verify-only key";
    rejected(enable_auth(server).await, Code::Unknown, cannot)?;
    rejected(log_in(server, "alice", "hers").await, Code::Unknown, cannot)?;
    let revision = auth(server).auth_status(AuthStatusRequest {}).await?.into_inner().auth_revision;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let pem = include_str!("../../../../web/tests/keys/ed25519.pem");
    let key = EncodingKey::from_ed_der(
        &BASE64_STANDARD.decode(pem.lines().filter(|line| !line.starts_with('-')).collect::<String>())?,
    );
    let sign = |name: &str, revision: u64, end: u64| {
        let claims = json!({ "username": name, "revision": revision, "exp": end });
        jsonwebtoken::encode(&Header::new(Algorithm::EdDSA), &claims, &key)
    };
    let mut kv = server.kv();
    let alice = sign("alice", revision, now + 60)?;
    kv.put(with_token(&alice, put("a", "v"))).await?;
    kv.range(with_token(&alice, range("a", ""))).await?;
    let (_, created) = server.watch(watch("a", "")).await?;
    require(created.canceled, &"a watch without a token was accepted")?;
    equal(
        server
            .post_with("/v3/kv/range", ("authorization", &format!("Bearer {alice}")), r#"{"key":"YQ=="}"#)?
            .0,
        200,
    )?;
    rejected(
        kv.range(with_token(&sign("alice", revision, now - 1)?, range("a", ""))).await,
        Code::Unauthenticated,
        INVALID,
    )?;
    rejected(
        kv.range(with_token(&sign("alice", revision - 1, now + 60)?, range("a", ""))).await,
        Code::InvalidArgument,
        OLD,
    )?;
    rejected(
        kv.range(with_token(&sign("nobody", revision, now + 60)?, range("a", ""))).await,
        Code::PermissionDenied,
        DENIED,
    )?;
    let forged = format!("{}AAAA", &alice[..alice.len() - 4]);
    rejected(kv.range(with_token(&forged, range("a", ""))).await, Code::Unauthenticated, INVALID)
}
