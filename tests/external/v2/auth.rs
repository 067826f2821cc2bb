//! Compares users, roles and permissions of the v2 API with etcd 3.4: first a table of requests, then random
//! requests of random users. Responses and indexes must be equal.

use super::{
    pair::{FLAGS, Pair},
    wire::{FORM, JSON, index, raw, send_raw},
};
use crate::differential::{selection::Selection, shrink::shrink};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use harness::{prelude::*, random::Random};
use std::fmt;

/// Number of requests in a random program.
const REQUESTS: u64 = 40;

const ROOT: &str = "root:r";

const NAMES: [&str; 4] = ["a", "b", "c", "_h"];
const ROLES: [&str; 4] = ["p", "q", "guest", "none"];
const PATTERNS: [&str; 8] = ["/x", "/x/*", "/x*", "/x/y", "/x/y/*", "/*", "*", "/"];
const KEYS: [&str; 9] = ["", "/", "/x", "/x/", "/x/y", "/x/y/", "/x/y/z", "/xx", "/z"];

/// One request of a user.
#[derive(Clone, Debug)]
struct Step {
    /// Name and password separated by a colon, or empty.
    caller: String,
    /// Method and target.
    request: String,
    body: String,
}

impl Step {
    fn new(caller: impl Into<String>, request: impl Into<String>, body: impl Into<String>) -> Self {
        Self { caller: caller.into(), request: request.into(), body: body.into() }
    }

    fn bytes(&self) -> Vec<u8> {
        let shown = format!("Basic {}", STANDARD.encode(&self.caller));
        let kind = if self.request.contains("/v2/keys") { FORM } else { JSON };
        let mut headers = Vec::new();
        if !self.caller.is_empty() {
            headers.push(("Authorization", &*shown));
        }
        if !self.body.is_empty() {
            headers.push(("Content-Type", kind));
        }
        raw(&self.request, &headers, self.body.as_bytes())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {} {}", self.caller, self.request, self.body)
    }
}

/// User, request, body, and the start of the expected response; a part after `..` must occur anywhere in it.
const TABLE: &[[&str; 4]] = &[
    ["", "GET /v2/auth/enable", "", "200 application/json..false"],
    ["", "HEAD /v2/auth/enable", "", "405"],
    ["", "POST /v2/auth/enable", "", "405..GET,PUT,DELETE"],
    ["", "PUT /v2/auth/users", "", "405..GET"],
    ["", "GET /v2/auth", "", "404"],
    ["", "GET /v2/auth/other", "", "404"],
    ["", "GET /v2/auth/enable/", "", "404"],
    ["", "GET /v2/auth/users/a/b", "", "400..Invalid path"],
    ["", "GET /v2/auth/users/a%2Fb", "", "400..Invalid path"],
    ["", "GET /v2/auth/users", "", "200..null"],
    ["", "GET /v2/auth/roles", "", r#"200..{"role":"root""#],
    ["", "PUT /v2/auth/enable", "", "409..No root user"],
    ["", "DELETE /v2/auth/enable", "", "409..already disabled"],
    ["", "GET /v2/auth/users/a", "", "404..User a does not exist."],
    ["", "DELETE /v2/auth/users/a", "", "404..User a does not exist"],
    ["", "DELETE /v2/auth/roles/a", "", "404..Role a doesn't exist."],
    ["", "PUT /v2/auth/users/a", "{", "400..Invalid JSON"],
    ["", "PUT /v2/auth/users/a", "", "400..Invalid JSON"],
    ["", "PUT /v2/auth/users/a", "null", "400..does not match"],
    ["", "PUT /v2/auth/users/a", r#"{"user":"b","password":"1"}"#, "400..does not match"],
    ["", "PUT /v2/auth/roles/a", r#"{"role":"b"}"#, "400..does not match"],
    ["", "PUT /v2/auth/users/a", r#"{"user":"a"}"#, "400..empty password"],
    ["", "PUT /v2/auth/users/a", r#"{"user":"a","grant":["p"]}"#, "404"],
    [
        "",
        "PUT /v2/auth/users/a",
        r#"{"user":"a","password":"1","other":null,"grant":null} x"#,
        r#"201..{"user":"a","roles":null}"#,
    ],
    ["", "PUT /v2/auth/users/a", r#"{"user":"a"}"#, r#"200..{"user":"a","roles":[]}"#],
    ["", "PUT /v2/auth/users/a", r#"{"user":"a"}"#, "400..not updated"],
    ["", "PUT /v2/auth/users/a", r#"{"user":"a","password":"1","roles":["p"]}"#, "409..already exists"],
    ["", "PUT /v2/auth/users/a", r#"{"user":"a","roles":["p"],"grant":["q"]}"#, "400..both"],
    ["", "PUT /v2/auth/users/a", r#"{"user":"a","grant":["q","p"]}"#, r#"200..["p","q"]"#],
    ["", "PUT /v2/auth/users/a", r#"{"user":"a","grant":["q"]}"#, "409..duplicate role q"],
    ["", "PUT /v2/auth/users/a", r#"{"user":"a","revoke":["none"]}"#, "409..ungranted role none"],
    ["", "GET /v2/auth/users/a", "", "404..Role p does not exist."],
    ["", "GET /v2/auth/users", "", r#"200..{"users":[{"user":"a"}]}"#],
    [
        "",
        "PUT /v2/auth/users/_h",
        r#"{"user":"_h","password":"1","roles":["b","a","a"]}"#,
        r#"200..["b","a","a"]"#,
    ],
    ["", "GET /v2/auth/users", "", r#"200..{"users":[{"user":"a"}]}"#],
    [
        "",
        "PUT /v2/auth/roles/p",
        r#"{"role":"p","permissions":{"kv":{"read":["/x/*","/x/*"]}}}"#,
        "201..null",
    ],
    ["", "PUT /v2/auth/roles/p", r#"{"role":"p"}"#, "409..already exists"],
    [
        "",
        "PUT /v2/auth/roles/p",
        r#"{"role":"p","grant":{"kv":{"read":["/x/*"]}}}"#,
        "409..duplicate read permission",
    ],
    [
        "",
        "PUT /v2/auth/roles/p",
        r#"{"role":"p","permissions":{"kv":{"read":["/"]}},"grant":{"kv":{"read":["/a"]}}}"#,
        "400..both",
    ],
    [
        "",
        "PUT /v2/auth/roles/p",
        r#"{"role":"p","grant":{"kv":{"write":["/x/y"]}}}"#,
        r#"200.."read":["/x/*"]"#,
    ],
    ["", "PUT /v2/auth/roles/p", r#"{"role":"p","revoke":{"kv":{"write":["/none"]}}}"#, "400..not updated"],
    ["", "PUT /v2/auth/roles/root", r#"{"role":"root"}"#, "403..is root role"],
    ["", "DELETE /v2/auth/roles/root", "", "403..is root role"],
    [
        "",
        "PUT /v2/auth/roles/q",
        r#"{"role":"q","permissions":{"kv":{"read":["/x"],"write":["/x"]}}}"#,
        "201",
    ],
    ["", "GET /v2/auth/users/a", "", r#"200..{"role":"q""#],
    ["", "PUT /v2/auth/users/root", r#"{"user":"root","password":"r"}"#, r#"201..["root"]"#],
    ["", "PUT /v2/auth/users/root", r#"{"user":"root","revoke":["root"]}"#, "200..[]"],
    // bcrypt ignores everything after its maximum length.
    [
        "",
        "PUT /v2/auth/users/long",
        r#"{"user":"long","roles":["root"],"password":"123456789.123456789.123456789.123456789.123456789.123456789.123456789.123"}"#,
        "200",
    ],
    ["wrong:1", "PUT /v2/auth/enable", "", "200"],
    ["", "GET /v2/auth/enable", "", "200..true"],
    ["", "PUT /v2/auth/enable", "", "401..Insufficient credentials"],
    ["a:1", "PUT /v2/auth/enable", "", "401"],
    [ROOT, "PUT /v2/auth/enable", "", "409..already enabled"],
    [ROOT, "GET /v2/auth/roles/guest", "", r#"200..["/*"]"#],
    [ROOT, "DELETE /v2/auth/users/root", "", "403..while auth is enabled"],
    [
        "long:123456789.123456789.123456789.123456789.123456789.123456789.123456789.12",
        "GET /v2/auth/users",
        "",
        "200",
    ],
    ["", "GET /v2/members", "", "200"],
    ["", "POST /v2/members", "{}", "401"],
    ["", "DELETE /v2/members/1", "", "401"],
    [ROOT, "DELETE /v2/members/1", "", "404"],
    ["", "GET /v2/stats/self", "", "200"],
    ["", "GET /v2/keys", "", "401 application/json 0..110"],
    ["", "GET /v2/keys/", "", "200"],
    ["", "PUT /v2/keys/x/y", "value=1", "201"],
    ["", "PUT /v2/keys/x/y", "ttl=x", "400..202"],
    ["a:2", "GET /v2/keys/x/y", "", "401"],
    ["a:1", "GET /v2/keys/x/y", "", "200"],
    ["a:1", "PUT /v2/keys/x/y", "value=2", "200"],
    ["a:1", "PUT /v2/keys/x/z", "value=2", "401"],
    ["a:1", "GET /v2/keys/x?recursive=true", "", "401"],
    ["a:1", "GET /v2/keys/x/?recursive=true", "", "200"],
    ["a:1", "GET /v2/keys/z?wait=true&waitIndex=1", "", "401"],
    ["a:1", "DELETE /v2/keys/x?recursive=true", "", "401"],
    [ROOT, "DELETE /v2/auth/roles/guest", "", "200"],
    ["", "GET /v2/keys/x", "", "401"],
    [ROOT, "DELETE /v2/auth/enable", "", "200"],
    ["", "DELETE /v2/auth/users/root", "", "200"],
    ["", "GET /v2/keys/x", "", "200"],
];

/// Paths that leave or enter `/v2/auth` through `..`. etcd redirects the client to the clean path; Quorate
/// serves the clean path directly.
const PATHS: &[[&str; 2]] = &[
    ["GET /v2/keys/../auth/users/a", "404..Key not found"],
    ["GET /v2/keys/..%2f..%2f2/users/a", "404..Key not found"],
    ["GET /v2/keys/auth/users/a", "404..Key not found"],
    ["GET /v2/auth/../keys/x", "404 text/plain"],
    ["GET /v2/auth/users/../roles", "200"],
];

fn matches(response: &str, expected: &str) -> bool {
    let (begins, holds) = expected.split_once("..").unwrap_or((expected, ""));
    response.starts_with(begins) && response.contains(holds)
}

fn send(pair: &Pair, step: &Step) -> Result<[String; 2]> {
    let responses = pair.send_raw(&step.bytes())?;
    // These responses contain IDs that differ between servers, so only their status is compared.
    Ok(if step.request == "GET /v2/members" || step.request.contains("/v2/stats") {
        responses.map(|response| response[..3].into())
    } else {
        responses
    })
}

#[tokio::test]
async fn users_and_roles_are_managed_and_enforced_like_in_etcd() -> Result<()> {
    let pair = Pair::start().await?;
    pair.reset()?;
    for [caller, request, body, expected] in TABLE {
        let step = Step::new(*caller, *request, *body);
        let [etcd, quorate] = send(&pair, &step)?;
        assert!(matches(&etcd, expected), "{step}: etcd must return {expected}: {etcd}");
        assert_eq!(etcd, quorate, "{step}");
        assert_eq!(index(&pair.etcd)?, index(&pair.quorate)?, "{step}");
    }
    Ok(())
}

#[tokio::test]
async fn dots_in_a_path_do_not_lead_between_keys_and_users() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &FLAGS).await?;
    for (request, body) in
        [("PUT /v2/auth/users/a", r#"{"user":"a","password":"1"}"#), ("PUT /v2/keys/x", "value=1")]
    {
        let response = send_raw(&cluster, &Step::new("", request, body).bytes())?;
        assert!(matches(&response, "201"), "{request}: {response}");
    }
    for [request, expected] in PATHS {
        let response = send_raw(&cluster, &raw(request, &[], &[]))?;
        assert!(matches(&response, expected), "{request} must return {expected}: {response}");
    }
    Ok(())
}

#[tokio::test]
async fn random_requests_of_random_users_get_the_same_responses() -> Result<()> {
    // Programs are few, because etcd 3.4 checks a password with bcrypt's full cost for each request.
    let selection = Selection::new(sized(2, 12))?;
    let pair = Pair::start().await?;
    let mut compared = Vec::new();
    for number in selection.numbers.clone() {
        let mut random = Random::new(selection.seed, number);
        let program: Vec<Step> = (0..REQUESTS).map(|_| draw(&mut random)).collect();
        if let Some(found) = play(&pair, &program, &mut compared)? {
            let differs = async |tried: &[Step]| play(&pair, tried, &mut Vec::new());
            let (program, responses) = shrink(program, found, |_| Vec::new(), differs).await?;
            bail!(selection.report(number, &program, &responses));
        }
    }
    for status in ["2", "401"] {
        let count = compared.iter().filter(|response| response.starts_with(status)).count();
        println!("{count} of {} responses to ordinary users start with {status}", compared.len());
        assert!(count > 0 || selection.is_replay, "no request of an ordinary user got the status {status}");
    }
    Ok(())
}

/// Returns the first pair of different responses, and adds the responses to ordinary users to `compared`.
/// Authentication is enabled for the program, which starts with root and one user that has permissions.
fn play(pair: &Pair, program: &[Step], compared: &mut Vec<String>) -> Result<Option<[String; 2]>> {
    let as_root = |request: &str, body| send(pair, &Step::new(ROOT, request, body));
    as_root("DELETE /v2/auth/enable", "")?;
    for (kind, names) in [("users", NAMES), ("roles", ROLES)] {
        for name in names {
            as_root(&format!("DELETE /v2/auth/{kind}/{name}"), "")?;
        }
    }
    as_root("PUT /v2/auth/users/root", r#"{"user":"root","password":"r"}"#)?;
    as_root("PUT /v2/auth/roles/p", r#"{"role":"p","permissions":{"kv":{"read":["/*"],"write":["/x*"]}}}"#)?;
    as_root("PUT /v2/auth/users/a", r#"{"user":"a","password":"1","roles":["p"]}"#)?;
    pair.reset()?;
    for step in [&Step::new(ROOT, "PUT /v2/auth/enable", "")].into_iter().chain(program) {
        let [etcd, quorate] = send(pair, step)?;
        if etcd != quorate {
            return Ok(Some([etcd, quorate]));
        }
        if !["", ROOT].contains(&&*step.caller) {
            compared.push(etcd);
        }
    }
    Ok(None)
}

fn names(random: &mut Random, choices: &[&str]) -> String {
    let names: Vec<String> = (0..random.below(3)).map(|_| format!("{:?}", random.of(choices))).collect();
    format!("[{}]", names.join(","))
}

fn caller(random: &mut Random) -> String {
    match random.below(8) {
        0 => String::new(),
        1 => ROOT.into(),
        _ => format!("{}:{}", random.of(&NAMES), random.of(&["1", "1", "1", "2"])),
    }
}

fn draw(random: &mut Random) -> Step {
    let by = if random.one_in(8) { caller(random) } else { ROOT.into() };
    let (user, role) = (random.of(&NAMES), random.of(&ROLES));
    match random.below(24) {
        0 => Step::new(by, format!("DELETE /v2/auth/users/{user}"), ""),
        1 => Step::new(by, format!("DELETE /v2/auth/roles/{role}"), ""),
        2 => Step::new(by, format!("{} /v2/auth/enable", random.of(&["PUT", "PUT", "DELETE"])), ""),
        3 => Step::new(
            by,
            format!("GET /v2/auth/{}", random.of(&["users", "roles", "users/a", "roles/p", "enable"])),
            "",
        ),
        4..7 => {
            let body = format!(
                r#"{{"user":"{user}","password":"{}","roles":{}}}"#,
                random.of(&["1", "1", "2", ""]),
                names(random, &ROLES)
            );
            Step::new(by, format!("PUT /v2/auth/users/{user}"), body)
        }
        7..9 => {
            let body = format!(
                r#"{{"user":"{user}","grant":{},"revoke":{}}}"#,
                names(random, &ROLES),
                names(random, &ROLES)
            );
            Step::new(by, format!("PUT /v2/auth/users/{user}"), body)
        }
        9..12 => {
            let (read, write) = (names(random, &PATTERNS), names(random, &PATTERNS));
            let body =
                format!(r#"{{"role":"{role}","permissions":{{"kv":{{"read":{read},"write":{write}}}}}}}"#);
            Step::new(by, format!("PUT /v2/auth/roles/{role}"), body)
        }
        12 => {
            let (kind, pattern) = (random.of(&["grant", "revoke"]), random.of(&PATTERNS));
            let body = format!(
                r#"{{"role":"{role}","{kind}":{{"kv":{{"{}":["{pattern}"]}}}}}}"#,
                random.of(&["read", "write"])
            );
            Step::new(by, format!("PUT /v2/auth/roles/{role}"), body)
        }
        _ => {
            let method = random.of(&["GET", "GET", "PUT", "PUT", "POST", "DELETE"]);
            let query = random.of(&[
                "?sorted=true",
                "?sorted=true",
                "?sorted=true&recursive=true",
                "?sorted=true&quorum=true",
            ]);
            let body = if matches!(method, "PUT" | "POST") { "value=1" } else { "" };
            Step::new(caller(random), format!("{method} /v2/keys{}{query}", random.of(&KEYS)), body)
        }
    }
}
