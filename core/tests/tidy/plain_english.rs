//! Checks that comments and texts for users name their subject.

use crate::{Text, assert_none, files, product};
use proc_macro2::{TokenStream, TokenTree};

/// Words that replace the subject of a sentence, as in "What nobody waits for is batched". Name the subject
/// instead: the client, the member, the request.
const VAGUE_WORDS: [&str; 6] = ["who", "whoever", "whom", "whose", "what", "whatever"];

/// String literals with their lines, without documentation. Escaped white space becomes a space.
fn literals(code: TokenStream) -> Vec<(usize, String)> {
    let in_token = |token| match token {
        TokenTree::Group(group) if !group.to_string().starts_with("[doc =") => literals(group.stream()),
        TokenTree::Literal(literal) => {
            let text = literal.to_string().replace("\\n", " ").replace("\\t", " ");
            let text = text.split_once('"').and_then(|(_, rest)| rest.rsplit_once('"'));
            Vec::from_iter(text.map(|(text, _)| (literal.span().start().line, text.to_owned())))
        }
        _ => Vec::new(),
    };
    code.into_iter().flat_map(in_token).collect()
}

/// Documentation of command-line options, which `--help` prints: `///` lines of types that derive a trait of
/// clap.
fn help_lines(source: &Text) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut pending = Vec::new();
    let mut is_option = false;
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
        for (line, text) in literals(code.parse().expect(&source.path)).into_iter().chain(help_lines(&source))
        {
            // A placeholder such as `{what}` is no word of the text.
            let words = text.split('{').map(|part| part.split_once('}').map_or(part, |(_, text)| text));
            if !text.ends_with('?') && words.flat_map(str::split_whitespace).any(is_vague) {
                found.push(format!("{}:{line}: {text}", source.path));
            }
        }
    }
    assert_none(found, "name the subject, such as the client, the member or the request");
}

#[test]
fn comments_name_their_subject() {
    let mut found = Vec::new();
    for source in files(".rs") {
        let sentences = comments(&source).into_iter().flat_map(|text| vague_sentences(&text));
        found.extend(sentences.map(|sentence| format!("{}: {sentence}", source.path)));
    }
    assert_none(found, &format!("begin these clauses with their subject, not with one of {VAGUE_WORDS:?}"));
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
    let found = literals("f(\"one\\ntwo\", '\"'); /// Not this.\n r#\"raw\"#".parse().unwrap());
    assert_eq!(found, [(1, "one two".to_owned()), (2, "raw".to_owned())]);
}
