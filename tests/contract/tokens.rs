//! JSON web tokens: signing, verification and expiry.

use super::{
    assert_invalid,
    auth::{INVALID_TOKEN, assert_denied, auth_revision, enable_auth, new_password, role, root_and_alice},
    start,
};
use aws_lc_rs::signature::Ed25519KeyPair;
use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use harness::prelude::*;
use serde_json::json;
use std::time::{SystemTime, UNIX_EPOCH};

const OLD: &str = "etcdserver: revision of auth store is old";

/// Starts a member with JSON web tokens. In the options, `KEYS` stands for the folder of the test keys.
async fn start_with_tokens(options: &str) -> Result<Cluster> {
    let keys = programs::workspace().join("web/tests/keys").display().to_string();
    start(1, &[&format!("--auth-token=jwt,{}", options.replace("KEYS", &keys))]).await
}

#[tokio::test]
async fn auth_changes_invalidate_signed_tokens_for_key_requests() -> Result<()> {
    let options = "sign-method=RS256,ttl=10m,priv-key=KEYS/rsa.pem,pub-key=KEYS/rsa-public.pem";
    let cluster = start_with_tokens(options).await?;
    let (root, alice) = root_and_alice(&cluster).await?;
    alice.set("a", "v").await?;
    assert_denied(alice.set("z", "v").await);
    root.auth().role_add(role("other")).await?;
    for client in [&root, &alice] {
        assert_invalid(client.set("a", "v").await, OLD);
        assert_invalid(client.get("a").await, OLD);
        // Requests without keys are still accepted.
        client.grant(0, 60).await?;
        client.members().member_list(MemberListRequest { linearizable: true }).await?;
    }
    root.auth().user_get(AuthUserGetRequest { name: "alice".into() }).await?;
    let alice = cluster.login("alice", "hers").await?;
    alice.set("a", "v").await?;
    root.auth().user_change_password(new_password("alice", "new")).await?;
    assert_invalid(alice.set("a", "v").await, OLD);
    Ok(())
}

#[tokio::test]
async fn signed_tokens_expire() -> Result<()> {
    let cluster = start_with_tokens("sign-method=ES256,ttl=2s,priv-key=KEYS/p256.pem").await?;
    enable_auth(&cluster).await?;
    let alice = eventually("a new token is accepted", async || {
        let alice = cluster.login("alice", "hers").await?;
        alice.get("a").await?;
        Ok(Some(alice))
    })
    .await?;
    eventually("the token expires", async || Ok(alice.get("a").await.is_err())).await?;
    assert_rejected(alice.get("a").await, Code::Unauthenticated, INVALID_TOKEN);
    Ok(())
}

#[tokio::test]
async fn members_with_only_a_public_key_accept_external_tokens() -> Result<()> {
    let cluster = start_with_tokens("sign-method=EdDSA,pub-key=KEYS/ed25519-public.pem").await?;
    enable_auth(&cluster).await?;
    let cannot = "auth: token signing attempted with verify-only key";
    assert_rejected(cluster.token("alice", "hers").await, Code::Unknown, cannot);
    let revision = auth_revision(&cluster).await?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let pem = include_str!("../../web/tests/keys/ed25519.pem").lines().filter(|line| !line.starts_with('-'));
    let key = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&BASE64_STANDARD.decode(pem.collect::<String>())?);
    let key = key.ok().context("the key is invalid")?;
    let sign = |name: &str, revision: u64, end: u64| {
        let claims = json!({ "username": name, "revision": revision, "exp": end });
        let parts = [json!({ "alg": "EdDSA", "typ": "JWT" }), claims];
        let message = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(key.sign(message.as_bytes())))
    };
    let read = async |token: &str| cluster.with_token(token).get("a").await;
    let later = now + 3_600;
    let alice = sign("alice", revision, later);
    cluster.with_token(&alice).set("a", "v").await?;
    read(&alice).await?;
    let (_, created) = cluster.watch(message::watch("a", "")).await?;
    assert!(created.canceled, "a watch without a token was accepted");
    let bearer = format!("Bearer {alice}");
    assert_eq!(cluster.post_with("/v3/kv/range", ("authorization", &bearer), r#"{"key":"YQ=="}"#)?.0, 200);
    assert_rejected(read(&sign("alice", revision, now - 1)).await, Code::Unauthenticated, INVALID_TOKEN);
    assert_invalid(read(&sign("alice", revision - 1, later)).await, OLD);
    assert_denied(read(&sign("nobody", revision, later)).await);
    let forged = format!("{}AAAA", &alice[..alice.len() - 4]);
    assert_rejected(read(&forged).await, Code::Unauthenticated, INVALID_TOKEN);
    Ok(())
}
