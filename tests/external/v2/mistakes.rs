//! Sends invalid v2 requests, byte for byte, to etcd 3.4 and Quorate. Responses must be equal unless
//! docs/reference/differences.md says otherwise. Afterwards both trees must be equal and nothing else may
//! have changed.

use super::{
    draw::Request,
    pair::Pair,
    wire::{FORM, JSON, index, raw},
};
use harness::prelude::*;

/// Larger than `--max-request-bytes` and than the accepted size of a form.
const HUGE_BYTES: usize = 4 << 20;

/// Maximum number of printed characters of a request or response.
const SHOWN_CHARACTERS: usize = 300;

/// Expected response of Quorate, compared with etcd's.
enum QuorateResponse {
    Equal,
    /// The message is different.
    OtherMessage,
    /// A deliberate difference: the start of the response, and a text that it contains.
    Other(&'static str, &'static str),
}

struct Mistake {
    /// Method and target.
    request: String,
    /// Content type and body, if any.
    body: Option<(&'static str, Vec<u8>)>,
    /// Expected status of etcd and, for keys, its error code or action.
    expected: &'static str,
    quorate: QuorateResponse,
}

impl Mistake {
    /// A request without a body.
    fn without_body(request: impl Into<String>, expected: &'static str) -> Self {
        Self { request: request.into(), body: None, expected, quorate: QuorateResponse::Equal }
    }

    fn form(request: impl Into<String>, body: impl Into<Vec<u8>>, expected: &'static str) -> Self {
        Self::with_type(request, FORM, body, expected)
    }

    fn with_type(
        request: impl Into<String>,
        kind: &'static str,
        body: impl Into<Vec<u8>>,
        expected: &'static str,
    ) -> Self {
        Self { body: Some((kind, body.into())), ..Self::without_body(request, expected) }
    }

    fn quorate_returns(self, begins: &'static str, holds: &'static str) -> Self {
        Self { quorate: QuorateResponse::Other(begins, holds), ..self }
    }

    fn with_other_message(self) -> Self {
        Self { quorate: QuorateResponse::OtherMessage, ..self }
    }

    fn bytes(&self) -> Vec<u8> {
        self.body.as_ref().map_or_else(
            || raw(&self.request, &[], &[]),
            |(kind, body)| raw(&self.request, &[("Content-Type", kind)], body),
        )
    }
}

#[tokio::test]
async fn wrong_methods_and_endpoints_are_rejected_like_in_etcd() -> Result<()> {
    let wrong = |(method, path): (&str, &str)| Mistake::without_body(format!("{method} {path}"), "405");
    let mut mistakes: Vec<_> = [
        ("PATCH", "/v2/keys/a"),
        ("get", "/v2/keys/a"),
        ("BREW", "/v2/keys/a"),
        ("PATCH", "/v2/members"),
        ("DELETE", "/v2/members"),
        ("PUT", "/v2/members/"),
        ("POST", "/v2/machines"),
        ("PUT", "/v2/stats/self"),
        ("DELETE", "/v2/stats/store"),
        ("POST", "/v2/stats/leader"),
    ]
    .map(wrong)
    .into();
    for path in [
        "/v2",
        "/v2/",
        "/v2/keysa",
        "/v2/nothing",
        "/v2/stats",
        "/v2/stats/other",
        "/v2/machines/a",
        "/V2/keys/a",
    ] {
        mistakes.push(Mistake::form(format!("PUT {path}"), "value=1", "404"));
    }
    compare(&mistakes).await
}

#[tokio::test]
async fn unusual_fields_are_handled_like_in_etcd() -> Result<()> {
    let mut mistakes = Vec::new();
    for (name, code) in [("ttl", "400 202"), ("prevIndex", "400 203"), ("waitIndex", "400 203")] {
        for value in
            ["x", "-1", "%2B1", "+1", "1.5", "0x10", "1e3", "1_000", "%D9%A1", "18446744073709551616", "1%00"]
        {
            mistakes.push(Mistake::form(format!("PUT /v2/keys/a?{name}={value}"), "value=1", code));
        }
    }
    for name in
        ["dir", "recursive", "sorted", "wait", "stream", "quorum", "prevExist", "refresh", "noValueOnSuccess"]
    {
        for value in ["", "yes", "tRUE", "01", "true%00", "+true"] {
            mistakes.push(Mistake::form("PUT /v2/keys/a", format!("{name}={value}"), "400 209"));
            mistakes.push(Mistake::without_body(format!("GET /v2/keys/a?{name}={value}"), "400 209"));
            mistakes.push(Mistake::without_body(format!("DELETE /v2/keys/a?{name}={value}"), "400 209"));
        }
    }
    mistakes.extend([
        Mistake::form("PUT /v2/keys/a", "value=1&prevIndex=18446744073709551615", "404 100"),
        Mistake::form("PUT /v2/keys/a?prevValue=", "value=1", "400 201"),
        Mistake::form("PUT /v2/keys/a?wait=true", "value=1", "400 209"),
        Mistake::without_body("HEAD /v2/keys/a?wait=true", "400"),
        Mistake::form("PUT /v2/keys/a", "refresh=true", "400 212"),
        Mistake::form("PUT /v2/keys/a", "refresh=true&ttl=5&value=1", "400 211"),
        Mistake::form("PUT /v2/keys/a?unknown=%C3%A9&ttl[]=x", "other=1&value=1&VALUE=2", "201 set"),
        // Form fields take precedence over the query, and the first value over later ones.
        Mistake::form(
            "PUT /v2/keys/a?value=query&dir=x",
            "value=form&value=later&dir=false&dir=x",
            "201 set",
        ),
        Mistake::form("PUT /v2/keys/a?prevExist=true", "value=1&prevExist=false&prevExist=x", "201 create"),
        Mistake::form("DELETE /v2/keys/a", "prevIndex=x&ttl=x", "404 100"),
        Mistake::form("POST /v2/keys/a", "value=1&prevExist=true&prevValue=2&prevIndex=9", "201 create"),
    ]);
    compare(&mistakes).await
}

#[tokio::test]
async fn unusual_forms_are_handled_like_in_etcd() -> Result<()> {
    let put = |body: &[u8], expected| Mistake::form("PUT /v2/keys/a", body, expected);
    let with_type =
        |kind, expected| Mistake::with_type("PUT /v2/keys/a", kind, "value=1&prevExist=true", expected);
    compare(&[
        put(b"value=%zz", "400 210"),
        put(b"value=%", "400 210"),
        put(b"value=1;2", "400 210"),
        put(b"value=1&ttl=%3B;", "400 210"),
        Mistake::without_body("GET /v2/keys/a?recursive=true;sorted=true", "400 210"),
        Mistake::without_body("GET /v2/keys/a?%zz", "400 210"),
        put(b"value=%ff", "201 set"),
        put(b"value=\xff\xc3\x28", "201 set"),
        put(b"value=%00\0", "201 set"),
        put(b"&&=1&value&value=2", "201 set"),
        put(b"", "201 set"),
        with_type("application/x-www-form-urlencoded; charset=utf-8", "404 100"),
        with_type("Application/X-WWW-Form-URLencoded", "404 100"),
        with_type("application/x-www-form-urlencoded-not", "201 set"),
        with_type("application/x-www-form-urlencoded;;", "400 210").with_other_message(),
        with_type("application/x-www-form-urlencoded, text/plain", "400 210").with_other_message(),
        with_type("a/b/c", "400 210").with_other_message(),
        with_type("text", "201 set"),
        with_type("", "201 set"),
        with_type("multipart/form-data; boundary=x", "201 set"),
        with_type(JSON, "201 set"),
        put(&[b"value=".to_vec(), vec![b'v'; HUGE_BYTES]].concat(), "201 set")
            .quorate_returns("400", "\"errorCode\":210"),
        put(b"value=1&ttl=18446744073709551615", "201 set").quorate_returns("201", "\"ttl\":25"),
    ])
    .await
}

#[tokio::test]
async fn unusual_paths_are_handled_like_in_etcd() -> Result<()> {
    let put = |path: &str, expected| Mistake::form(format!("PUT {path}"), "value=1", expected);
    compare(&[
        put("/v2/keys", "400 107"),
        put("/v2/keys/", "400 107"),
        put("/v2/keys/a/", "201 set"),
        put("/v2/keys/a%2Fb", "201 set"),
        put("/v2/keys/a/%FF%C3%28", "201 set").quorate_returns("400", "keys must be valid UTF-8"),
        put("/v2/keys/a/%01%7F%5C%22", "201 set"),
        put("/v2/keys/a/%3Fvalue=2%23", "201 set"),
        put("/v2/keys/a/+b?value=2?value=3", "201 set"),
        put("/v2/keys/a/...", "201 set"),
        put("/%76%32/%6Beys/a", "201 set"),
        put("http://localhost/v2/keys/a", "201 set"),
        put("http://elsewhere/v2/keys/a", "201").quorate_returns("421", "--host-whitelist"),
        put("/v2/keys/..", "301").quorate_returns("400", "\"errorCode\":107"),
        put("/v2/keys/%2E%2e%2Fa", "301").quorate_returns("201", r#""key":"/a""#),
        put("/v2/keys/../../a/2/users", "301").quorate_returns("201", r#""key":"/a/2/users""#),
        put("/v2/keys/..%2f..%2F../b/members", "301").quorate_returns("201", r#""key":"/b/members""#),
        put("/v2/keys//a/.//b", "301").quorate_returns("201", r#""key":"/a/b""#),
        put("/%76%32/keys/a/../b", "301").quorate_returns("201", r#""key":"/b""#),
        put("//v2/keys/a", "301").quorate_returns("404", "page not found"),
        put("/v2/./keys/a", "301").quorate_returns("404", "page not found"),
        put("/v2%2Fkeys/a", "201 set").quorate_returns("404", "page not found"),
        put("/v2/keys/a%zz", "400").quorate_returns("400", r#"invalid URL escape \"%zz\""#),
        put("/v2/keys/a%", "400").quorate_returns("400", r#"invalid URL escape \"%\""#),
        put("/v2/keys/a/%00b", "201 set").quorate_returns("400", "keys must not contain NUL"),
        put(&format!("/v2/keys{}", "/a".repeat(257)), "201 set")
            .quorate_returns("400", "keys must have at most 256 components"),
    ])
    .await
}

#[tokio::test]
async fn invalid_member_requests_are_rejected_like_in_etcd() -> Result<()> {
    let post = |body: &str| Mistake::with_type("POST /v2/members", JSON, body, "400").with_other_message();
    let mut mistakes: Vec<_> = [
        "",
        "{",
        "[1]",
        "null",
        "{}",
        r#"{"peerURLs":null}"#,
        r#"{"peerURLs":[]}"#,
        r#"{"peerURLs":"x"}"#,
        r#"{"peerURLs":["x"]}"#,
    ]
    .map(post)
    .into();
    mistakes.extend([
        post(r#"{"peerURLs":["http://127.0.0.1:1/path"]}"#),
        post(r#"{"peerURLs":["http://127.0.0.1:1"]} x"#),
        Mistake::with_type(
            "POST /v2/members",
            "Application/JSON; charset=utf-8",
            r#"{"peerURLs":["x"]}"#,
            "400",
        )
        .with_other_message(),
        Mistake::form("POST /v2/members", "peerURLs=x", "415"),
        Mistake::without_body("POST /v2/members", "415"),
        Mistake::with_type("PUT /v2/members/1", JSON, r#"{"peerURLs":["http://127.0.0.1:1"]}"#, "404"),
        Mistake::with_type("PUT /v2/members/x", JSON, r#"{"peerURLs":["http://127.0.0.1:1"]}"#, "404"),
        Mistake::without_body("DELETE /v2/members/1", "404"),
        Mistake::without_body("DELETE /v2/members/+1", "404"),
        Mistake::without_body("DELETE /v2/members/..%2Fkeys", "301").quorate_returns("404", "No such member"),
        Mistake::without_body("DELETE /v2/members/18446744073709551616", "404"),
        Mistake::without_body("GET /v2/members/1", "404"),
    ]);
    compare(&mistakes).await
}

/// State that no v2 key request may change: the members and the v3 keys with their revision.
fn unrelated_state(pair: &Pair) -> Result<[[String; 2]; 2]> {
    let all_keys =
        raw("POST /v3/kv/range", &[("Content-Type", JSON)], br#"{"key":"AA==","range_end":"AA=="}"#);
    let state = [pair.send_raw(&raw("GET /v2/members", &[], &[]))?, pair.send_raw(&all_keys)?];
    ensure!(state.as_flattened().iter().all(|response| response.starts_with("200")), "{state:?}");
    Ok(state)
}

async fn compare(mistakes: &[Mistake]) -> Result<()> {
    let pair = Pair::start().await?;
    let before = unrelated_state(&pair)?;
    let mut start = pair.reset()?;
    for mistake in mistakes {
        if [index(&pair.etcd)?, index(&pair.quorate)?] != [start; 2] {
            start = pair.reset()?;
        }
        check(&pair, mistake, start).with_context(|| shown(&String::from_utf8_lossy(&mistake.bytes())))?;
    }
    assert_eq!(unrelated_state(&pair)?, before);
    Ok(())
}

/// Both trees must be empty, at the index `start`.
fn check(pair: &Pair, mistake: &Mistake, start: u64) -> Result<()> {
    let [etcd, quorate] = pair.send_raw(&mistake.bytes())?;
    let (status, detail) = mistake.expected.split_once(' ').unwrap_or((mistake.expected, ""));
    let fields = [format!(r#""errorCode":{detail},"#), format!(r#""action":"{detail}""#)];
    let has_detail = detail.is_empty() || fields.iter().any(|field| etcd.contains(field));
    ensure!(
        etcd.starts_with(status) && has_detail,
        "etcd must return {}: {}",
        mistake.expected,
        shown(&etcd)
    );
    let whole = Request::new("GET", "/", &[("recursive", "true"), ("sorted", "true")]);
    let trees = pair.send(&whole, start)?;
    let is_expected = match mistake.quorate {
        QuorateResponse::Equal => etcd == quorate && trees[0] == trees[1],
        QuorateResponse::OtherMessage => {
            etcd.split(" | ").next() == quorate.split(" | ").next() && trees[0] == trees[1]
        }
        QuorateResponse::Other(begins, holds) => {
            let is_kept = begins.starts_with('2') || index(&pair.quorate)? == start;
            quorate.starts_with(begins) && quorate.contains(holds) && is_kept
        }
    };
    ensure!(
        is_expected,
        "etcd: {}\nquorate: {}\ntrees: {:?}",
        shown(&etcd),
        shown(&quorate),
        trees.map(|tree| shown(&tree))
    );
    Ok(())
}

fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARACTERS).collect()
}
