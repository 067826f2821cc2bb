//! The code that is mutated: all that the simulator runs.

/// Each area with the beginnings of its paths. A path with a space names one function of a file. The first
/// match counts, so `core` has the rest of its crate.
pub const AREAS: &[(&str, &[&str])] = &[
    ("consensus", &["core/src/consensus"]),
    ("wal", &["core/src/wal"]),
    ("member", &["core/src/member"]),
    ("cluster", &["core/src/cluster"]),
    ("machine", &["core/src/machine"]),
    ("command", &["core/src/command"]),
    ("storage", &["core/src/storage"]),
    ("mvcc", &["core/src/kv/mvcc"]),
    ("lease", &["core/src/kv/lease"]),
    ("auth", &["core/src/kv/auth"]),
    ("browse", &["core/src/kv/browse"]),
    ("lock_queue", &["core/src/kv/lock_queue"]),
    ("watch", &["core/src/watch"]),
    ("v2", &["core/src/v2"]),
    ("core", &["core/src/"]),
    ("wire", &["node/wire/src/"]),
    (
        "web",
        &[
            "web/src/api/grpc",
            "web/src/api_error.rs",
            "web/src/auth",
            "web/src/backend",
            "web/src/encode",
            "web/src/limits",
            "web/src/server_context.rs",
            "web/src/service.rs",
            // Of the v2 API, the simulator runs only `V2Keys` and the functions that it calls.
            "web/src/api/v2/direct.rs",
            "web/src/api/v2.rs admit",
            "web/src/api/v2.rs read_node",
            "web/src/api/v2.rs write_node",
            "web/src/api/v2/auth.rs caller",
            "web/src/api/v2/auth.rs certificate_user",
            "web/src/api/v2/auth.rs is_admitted",
            "web/src/api/v2/auth.rs is_guarded",
            "web/src/api/v2/auth.rs permitted",
            "web/src/api/v2/form.rs request_bytes",
            "web/src/api/v2/response.rs from_api_error",
            "web/src/api/v2/watch.rs next_event",
            "web/src/api/v2/watch.rs open",
        ],
    ),
];
/// Files of these areas that serve only tests, traces and the simulator.
const SKIPPED: [&str; 5] = ["tests.rs", "/tests/", "/display.rs", "mvcc/rot.rs", "/switches.rs"];

/// Returns `None` if the function is not mutated.
pub fn of(file: &str, function: &str) -> Option<&'static str> {
    let place = format!("{file} {function}");
    let (area, _) = AREAS.iter().find(|(_, paths)| paths.iter().any(|path| place.starts_with(path)))?;
    (!SKIPPED.iter().any(|part| file.contains(part))).then_some(area)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{root, workspace::read};

    #[test]
    fn every_listed_path_and_function_exists() {
        for path in AREAS.iter().flat_map(|(_, paths)| *paths) {
            let exists = match path.split_once(' ') {
                Some((file, name)) => read(&root().join(file)).unwrap().contains(&format!("fn {name}")),
                None => root().join(path).exists(),
            };
            assert!(exists, "{path} does not exist: correct it in AREAS");
        }
    }
}
