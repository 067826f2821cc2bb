//! Rules of this workspace that the compiler does not check. Each failure names the file, the line and the
//! remedy.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// Longer files are split by topic.
const LINES_MAX: usize = 900;

/// Exceptions from [`LINES_MAX`] with their own limits, which may only fall.
const LONG_FILES: [(&str, usize); 0] = [];

/// Dependencies allowed in `core`: data structures and arithmetic, no I/O.
const CORE_DEPENDENCIES: [&str; 8] =
    ["arrayvec", "bytes", "crc32c", "postcard", "rand_chacha", "rand_core", "serde", "serde_bytes"];

/// Each package with the packages that it must not depend on, directly or indirectly. The checker of
/// histories stays independent of the product, and the product is built without the simulator.
const UNREACHABLE: [(&str, &[&str]); 4] = [
    ("quorate-checker", &["quorate-core", "quorate-web", "node", "madsim"]),
    ("quorate-core", &["quorate-web", "node", "madsim", "tokio"]),
    ("quorate-web", &["node", "madsim", "quorate-checker"]),
    ("node", &["madsim", "sim", "quorate-checker"]),
];

/// Words that replace the subject of a sentence, as in "What nobody waits for is batched". Name the subject
/// instead: the client, the member, the request.
const VAGUE_WORDS: [&str; 6] = ["who", "whoever", "whom", "whose", "what", "whatever"];

fn root() -> PathBuf {
    // Read at run time, because several checkouts may share a target directory.
    let core = std::env::var_os("CARGO_MANIFEST_DIR").expect("run by cargo");
    Path::new(&core).parent().expect("core is in the workspace").to_path_buf()
}

#[derive(Debug)]
struct Source {
    /// From the root of the workspace, with forward slashes.
    path: String,
    text: String,
}

impl Source {
    /// Lines with their numbers, without those that are comments.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim_start().starts_with("//"))
            .map(|(at, line)| (at + 1, line))
    }
}

/// Every Rust file of the workspace except this one, which contains the forbidden words.
fn sources() -> Vec<Source> {
    let mut folders = vec![root()];
    let mut sources = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder of the workspace") {
            let path = entry.expect("an entry of the folder").path();
            let name = path.file_name().expect("a name").to_string_lossy().into_owned();
            if path.is_dir() {
                let is_ours = !name.starts_with('.') && name != "target";
                folders.extend(is_ours.then_some(path));
            } else if name.ends_with(".rs") {
                let text = fs::read_to_string(&path).expect("UTF-8 text");
                let path =
                    path.strip_prefix(root()).expect("below the root").to_string_lossy().replace('\\', "/");
                sources.push(Source { path, text });
            }
        }
    }
    sources.retain(|source| source.path != "core/tests/tidy.rs");
    sources.sort_by(|a, b| a.path.cmp(&b.path));
    assert!(sources.len() > 50, "only {} files found below {}", sources.len(), root().display());
    sources
}

fn sources_below(folder: &str) -> Vec<Source> {
    let below: Vec<Source> = sources().into_iter().filter(|source| source.path.starts_with(folder)).collect();
    assert!(!below.is_empty(), "nothing below {folder}");
    below
}

/// Fails with every place in code that uses one of the words. Each word comes with its remedy.
fn forbid(sources: &[Source], words: &[(&str, &str)]) {
    let mut found = Vec::new();
    for source in sources {
        for (line, text) in source.code() {
            let hits = words.iter().filter(|(word, _)| contains_word(text, word));
            found.extend(hits.map(|(word, instead)| format!("{}:{line}: {word}: {instead}", source.path)));
        }
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

/// Ignores the word inside a longer name.
fn contains_word(text: &str, word: &str) -> bool {
    let is_name = |letter: char| letter.is_alphanumeric() || letter == '_';
    text.match_indices(word).any(|(at, _)| {
        let before = text[..at].chars().next_back().is_some_and(is_name) && word.starts_with(is_name);
        let after = text[at + word.len()..].chars().next().is_some_and(is_name) && word.ends_with(is_name);
        !before && !after
    })
}

/// Names listed below one `[header]` of a manifest.
fn manifest_names(path: &str, header: &str) -> BTreeSet<String> {
    let text = fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
    let section = text
        .lines()
        .skip_while(|line| line.trim() != header)
        .skip(1)
        .take_while(|line| !line.starts_with('['));
    let named = section
        .filter(|line| !line.trim_start().starts_with('#'))
        .filter_map(|line| line.split(['.', '=', ' ']).next());
    named.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Each package of the lock file with its dependencies, including those for tests.
fn lock() -> BTreeMap<String, BTreeSet<String>> {
    let text = fs::read_to_string(root().join("Cargo.lock")).expect("the lock file is part of the workspace");
    let mut packages: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for package in text.split("[[package]]").skip(1) {
        let name =
            package.lines().find_map(|line| line.strip_prefix("name = ")).expect("a name").trim_matches('"');
        let dependencies = package
            .lines()
            .filter_map(|line| line.strip_prefix(" \""))
            .filter_map(|line| line.split(['"', ' ']).next());
        // All versions of a package are merged, so more packages count as reachable, never fewer.
        packages.entry(name.to_owned()).or_default().extend(dependencies.map(str::to_owned));
    }
    packages
}

#[test]
fn core_uses_nothing_of_the_operating_system() {
    let library = fs::read_to_string(root().join("core/src/lib.rs")).expect("the crate's root");
    assert!(
        library.lines().any(|line| line == "#![no_std]"),
        "core/src/lib.rs: `#![no_std]` is missing; it proves that core does no I/O"
    );
    assert!(
        library.lines().any(|line| line == "#![forbid(unsafe_code)]"),
        "core/src/lib.rs: `#![forbid(unsafe_code)]` is missing"
    );
    let words = [
        ("extern crate std", "tests that need std are in core/tests"),
        ("std::", "use core:: or alloc::"),
        ("HashMap", "iteration order is behaviour: use BTreeMap"),
        ("HashSet", "iteration order is behaviour: use BTreeSet"),
        ("Instant::now", "time is an argument: `Now`"),
        ("SystemTime", "time is an argument: `Now`"),
        ("thread_rng", "randomness is an argument: a seeded ChaCha stream"),
        ("f32", "no floats in decisions"),
        ("f64", "no floats in decisions"),
        ("unsafe", "not in core"),
    ];
    let sources: Vec<Source> =
        sources_below("core/src/").into_iter().filter(|source| source.path != "core/src/lib.rs").collect();
    forbid(&sources, &words);
}

/// Hosts carry out effects and move bytes. All decisions are made in `core`, so that the simulator tests
/// them.
#[test]
fn hosts_make_no_decisions_of_the_member() {
    let words = [
        ("RequestId {", "ids are assigned by the log half"),
        ("ReadId {", "ids are assigned by the log half"),
        ("Incarnation(", "the incarnation is set by recovery"),
        ("RequestError::TimedOut", "the member decides the result of a request"),
        ("RequestError::OutcomeUnknown", "the member decides the result of a request"),
        ("RequestError::NoSpace", "the member checks the quota"),
        ("RequestError::NoLeader", "the member tracks the leader"),
        ("RequestError::LeaderChanged", "the member retries"),
        ("ConsensusInput", "hosts send inputs only to the two halves of a member"),
        ("MachineInput", "hosts send inputs only to the two halves of a member"),
    ];
    let hosts = [
        "node/src/actors/log.rs",
        "node/src/actors/state.rs",
        "sim/src/member/process.rs",
        "sim/src/member/disk_thread.rs",
        "sim/src/member/store_thread.rs",
        "sim/src/member/messages.rs",
        "web/tests/api/local.rs",
    ];
    let hosting: Vec<Source> =
        sources().into_iter().filter(|source| hosts.contains(&source.path.as_str())).collect();
    assert_eq!(hosting.len(), hosts.len(), "a host has moved: update the paths above");
    forbid(&hosting, &words);
}

#[test]
fn core_has_only_the_listed_dependencies() {
    let allowed = CORE_DEPENDENCIES.map(str::to_owned).into();
    assert_eq!(
        manifest_names("core/Cargo.toml", "[dependencies]"),
        allowed,
        "a new dependency of core is a decision: list it above"
    );
    let text = fs::read_to_string(root().join("core/Cargo.toml")).expect("its manifest");
    let sections = text.lines().filter(|line| line.starts_with('[') && line.contains("dependencies"));
    assert_eq!(
        sections.collect::<Vec<_>>(),
        ["[dependencies]", "[dev-dependencies]"],
        "only these two lists of dependencies are checked"
    );
}

#[test]
fn no_package_reaches_a_forbidden_package() {
    let packages = lock();
    for (from, forbidden) in UNREACHABLE {
        let mut reached = BTreeSet::new();
        let mut open = vec![from];
        while let Some(name) = open.pop() {
            let dependencies = packages.get(name).unwrap_or_else(|| panic!("{name} is not in the lock file"));
            open.extend(dependencies.iter().map(String::as_str).filter(|name| reached.insert(*name)));
        }
        for target in forbidden {
            assert!(packages.contains_key(*target), "{target} is not in the lock file: was it renamed?");
            assert!(
                !reached.contains(target),
                "{from} reaches {target}: see `cargo tree -p {from} -i {target}`"
            );
        }
    }
}

#[test]
fn no_package_enables_mutants() {
    for manifest in ["core", "web", "node", "sim", "sim/checker", "tests"] {
        let path = format!("{manifest}/Cargo.toml");
        let text = fs::read_to_string(root().join(&path)).expect("its manifest");
        let defaults = text.lines().find(|line| line.trim_start().starts_with("default ="));
        assert!(
            !defaults.is_some_and(|line| line.contains("mutants")),
            "{path}: features are unified, so no package may enable `mutants`"
        );
        let enabling = text.lines().filter(|line| line.contains("features = [") && line.contains("mutants"));
        assert_eq!(
            enabling.collect::<Vec<_>>(),
            Vec::<&str>::new(),
            "{path}: campaigns pass `--features mutants` themselves"
        );
    }
}

#[test]
fn the_product_is_built_without_the_memory_store() {
    for manifest in [
        "Cargo.toml",
        "core/Cargo.toml",
        "web/Cargo.toml",
        "node/Cargo.toml",
        "tests/Cargo.toml",
        "sim/checker/Cargo.toml",
    ] {
        let text = fs::read_to_string(root().join(manifest)).expect("its manifest");
        let built = text.split("[dev-dependencies]").next().expect("the part before");
        assert!(
            !built.contains("\"memory-store\""),
            "{manifest}: features are unified, so only packages for tests may enable the feature"
        );
    }
}

#[test]
fn no_code_is_unfinished_and_no_test_is_ignored() {
    let words = [
        ("todo!", "finish the code"),
        ("unimplemented!", "finish the code"),
        ("dbg!", "use a trace or a Display"),
        ("#[ignore", "run the test, or delete it"),
        ("allow(dead_code)", "delete unused code"),
        ("allow(unused", "delete unused code"),
    ];
    forbid(&sources(), &words);
}

#[test]
fn files_of_core_begin_with_a_description() {
    let silent = sources_below("core/").into_iter().filter(|source| !source.text.starts_with("//! "));
    let silent: Vec<String> = silent.map(|source| source.path).collect();
    assert_eq!(silent, Vec::<String>::new(), "begin each file with `//! ` and one sentence");
}

#[test]
fn files_stay_below_their_line_limit() {
    let allowed: BTreeMap<&str, usize> = LONG_FILES.into();
    let sources = sources();
    for source in &sources {
        let lines = source.text.lines().count();
        let most = allowed.get(source.path.as_str()).copied().unwrap_or(LINES_MAX);
        assert!(lines <= most, "{} has {lines} lines of at most {most}: split it by topic", source.path);
    }
    for (path, most) in LONG_FILES {
        let source = sources
            .iter()
            .find(|source| source.path == path)
            .unwrap_or_else(|| panic!("{path} does not exist: remove it from LONG_FILES"));
        let lines = source.text.lines().count();
        assert!(lines > LINES_MAX, "{path} has only {lines} lines: remove it from LONG_FILES");
        assert!(lines == most, "{path} has {lines} lines: lower its limit from {most}");
    }
}

#[test]
fn words_are_found_only_as_whole_words() {
    assert!(contains_word("let map: HashMap<u8, u8>", "HashMap"));
    assert!(contains_word("use std::fmt", "std::"));
    assert!(!contains_word("let of64 = 1", "f64"));
    assert!(!contains_word("MyHashMapping", "HashMap"));
    assert!(!contains_word("no_std::", "std::"));
}

/// String literals with their lines. Escape sequences become spaces.
fn literals(code: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut rest = code;
    while let Some(first) = rest.chars().next() {
        let begin = code.len() - rest.len();
        let raw = rest.strip_prefix('r').map(|raw| (raw, raw.len() - raw.trim_start_matches('#').len()));
        let mut text = String::new();
        if rest.starts_with("//") {
            rest = &rest[rest.find('\n').unwrap_or(rest.len())..];
        } else if let Some((raw, hashes)) = raw.filter(|(raw, hashes)| raw[*hashes..].starts_with('"')) {
            let end = format!("\"{}", &raw[..hashes]);
            let (literal, behind) = raw[hashes + 1..].split_once(&end).expect("a raw literal ends");
            (text, rest) = (literal.to_owned(), behind);
        } else if let Some(quoted) = rest.strip_prefix('"') {
            let mut letters = quoted.chars();
            loop {
                match letters.next().expect("a literal ends") {
                    '"' => break,
                    '\\' => text.extend(letters.next().map(|_| ' ')),
                    letter => text.push(letter),
                }
            }
            rest = letters.as_str();
        } else if let Some(quoted) = rest.strip_prefix('\'') {
            // A lifetime has no second quote.
            let first = quoted.chars().next().map_or(0, char::len_utf8);
            rest = match quoted.strip_prefix('\\') {
                Some(escaped) => escaped[1..].split_once('\'').expect("a character ends").1,
                None => quoted[first..].strip_prefix('\'').unwrap_or(quoted),
            };
        } else {
            rest = &rest[first.len_utf8()..];
        }
        if !text.is_empty() {
            found.push((code[..begin].matches('\n').count() + 1, text));
        }
    }
    found
}

/// Documentation of command-line options, which `--help` prints: `///` lines of types that derive a trait of
/// clap.
fn help_lines(source: &Source) -> Vec<(usize, String)> {
    let (mut found, mut pending, mut is_option) = (Vec::new(), Vec::new(), false);
    for (at, line) in source.text.lines().enumerate() {
        if line.starts_with("#[derive(") {
            is_option =
                ["Args", "Parser", "Subcommand", "ValueEnum"].iter().any(|name| contains_word(line, name));
            found.extend(pending.drain(..).filter(|_| is_option));
        } else if line == "}" {
            is_option = false;
        }
        match line.trim_start().strip_prefix("///") {
            Some(text) if is_option => found.push((at + 1, text.to_owned())),
            Some(text) => pending.push((at + 1, text.to_owned())),
            None => pending.clear(),
        }
    }
    found
}

fn is_vague(word: &str) -> bool {
    VAGUE_WORDS.contains(&word.trim_matches(|letter: char| !letter.is_alphabetic()).to_lowercase().as_str())
}

/// Sentences with a clause that begins with a vague word. Questions are fine.
fn vague_sentences(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for sentence in text.split_inclusive(". ").flat_map(|part| part.split_inclusive("? ")).map(str::trim) {
        let mut begins_clause = true;
        let mut is_found = false;
        for word in sentence.split_whitespace() {
            is_found |= (begins_clause || word.starts_with('(')) && is_vague(word);
            let continues = begins_clause && ["and", "or", "but"].contains(&word);
            begins_clause = continues || word.ends_with([',', ';', ':']);
        }
        if is_found && !sentence.ends_with('?') {
            found.push(sentence.to_owned());
        }
    }
    found
}

/// Blocks of `//` lines, each as one text.
fn comments(source: &Source) -> Vec<String> {
    let mut blocks = vec![String::new()];
    for line in source.text.lines() {
        match line.trim_start().strip_prefix("//").map(|text| text.trim_start_matches(['/', '!']).trim()) {
            Some(text) if !text.is_empty() => blocks.last_mut().expect("one at least").extend([text, " "]),
            _ => blocks.push(String::new()),
        }
    }
    blocks
}

/// Every string literal of the product counts as a text for users. Errors, log lines and the help of metrics
/// and flags are written for users, and even the message of an assertion may end up in a log.
#[test]
fn texts_for_users_name_their_subject() {
    let mut found = Vec::new();
    for source in ["core/src/", "web/src/", "node/src/"].into_iter().flat_map(sources_below) {
        if source.path.contains("/tests/") || source.path.ends_with("tests.rs") {
            continue;
        }
        let product =
            source.text.split("#[cfg(test)]\nmod tests {").next().expect("the part before the tests");
        for (line, text) in literals(product).into_iter().chain(help_lines(&source)) {
            // A placeholder such as `{what}` is no word of the text.
            let words = text.split('{').map(|part| part.split_once('}').map_or(part, |(_, text)| text));
            if !text.ends_with('?') && words.flat_map(str::split_whitespace).any(is_vague) {
                found.push(format!(
                    "{}:{line}: {text}: name the subject, such as the client, the member or the request",
                    source.path
                ));
            }
        }
    }
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn comments_name_their_subject() {
    let mut found = Vec::new();
    for source in sources() {
        let sentences = comments(&source).into_iter().flat_map(|text| vague_sentences(&text));
        found.extend(sentences.map(|sentence| format!("{}: {sentence}", source.path)));
    }
    assert!(
        found.is_empty(),
        "begin these clauses with their subject, not with one of {VAGUE_WORDS:?}:\n{}",
        found.join("\n")
    );
}

#[test]
fn vague_sentences_are_found() {
    for (text, count) in [
        ("What nobody reads is dropped. Who waits is told.", 2),
        ("The client retries, and whoever waits is told.", 1),
        ("The caller decides what happens.", 0),
        ("Who waits?", 0),
    ] {
        assert_eq!(vague_sentences(text).len(), count, "{text}");
    }
    let code = "let a: &'static str = \"one \\\"two\\\"\"; // \"not this\"\n\
                let b = ['\"', '\\'', 'c']; let c = r#\"a \"raw\" one\"#;";
    assert_eq!(literals(code), [(1, "one  two ".to_owned()), (2, "a \"raw\" one".to_owned())]);
}
