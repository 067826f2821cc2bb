//! Checks that comments and texts for users name their subject.

use crate::{Text, files, product};

/// Words that replace the subject of a sentence, as in "What nobody waits for is batched". Name the subject
/// instead: the client, the member, the request.
const VAGUE_WORDS: [&str; 6] = ["who", "whoever", "whom", "whose", "what", "whatever"];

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
fn help_lines(source: &Text) -> Vec<(usize, String)> {
    let (mut found, mut pending, mut is_option) = (Vec::new(), Vec::new(), false);
    for (at, line) in source.text.lines().enumerate() {
        if line.starts_with("#[derive(") {
            is_option = ["Args", "Parser", "Subcommand", "ValueEnum"]
                .iter()
                .any(|name| line.split(['(', ' ', ',', ':', ')']).any(|word| word == *name));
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
fn comments(source: &Text) -> Vec<String> {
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
    for source in product() {
        if source.path.contains("/tests/") || source.path.ends_with("tests.rs") {
            continue;
        }
        let code = source.text.split("#[cfg(test)]\nmod tests {").next().expect("the part before the tests");
        for (line, text) in literals(code).into_iter().chain(help_lines(&source)) {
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
    for source in files(".rs") {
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
