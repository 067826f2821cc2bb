//! A small change of the code, and the edits that put it behind a switch.

use std::ops::{Range, RangeInclusive};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// A condition, or an operand of `&&` or `||`, is always true or always false.
    Forced(bool),
    /// `<` is swapped with `<=`, and `>` with `>=`.
    Boundary,
    /// `min` is swapped with `max`.
    Swap,
    /// `+ 1` or `- 1` is left out.
    Zero,
    /// An assignment or a call is left out.
    Drop,
    /// The pattern of an `if let` or `while let` never matches.
    Unmatched,
    /// `next()` returns the same number.
    Same,
}

impl Kind {
    pub fn name(self) -> String {
        if let Self::Forced(value) = self { value.to_string() } else { format!("{self:?}").to_lowercase() }
    }
}

#[derive(Debug)]
pub struct Mutation {
    /// The number of its switch. A mutation has a lower number than those inside its expression.
    pub id: usize,
    /// File, function, kind and code. It has no line number, so it survives changes elsewhere in the file.
    pub key: String,
    pub kind: Kind,
    pub area: &'static str,
    /// From the root of the repository.
    pub file: String,
    pub lines: RangeInclusive<usize>,
    pub function: Function,
    pub edits: Vec<Edit>,
}

#[derive(Clone, Debug)]
pub struct Function {
    pub name: String,
    pub lines: RangeInclusive<usize>,
    /// The position of the keyword `const`. A function with a switch loses it.
    pub constness: Option<Range<usize>>,
}

/// Positions are bytes of the original file. No edit adds a line, so panics name the original lines.
#[derive(Debug)]
pub enum Edit {
    Open(usize, String),
    Close(usize, &'static str),
    Replace(Range<usize>, String),
}

/// The text of a file with the switches of these mutations.
pub fn rewrite<'a>(text: &str, mutations: impl Iterator<Item = &'a Mutation>) -> String {
    apply(text, mutations.flat_map(|mutation| mutation.edits.iter().map(|edit| (mutation.id, edit))))
}

/// Each edit comes with the number of its switch.
pub fn apply<'a>(text: &str, edits: impl Iterator<Item = (usize, &'a Edit)>) -> String {
    // At one position, inner expressions close first, and outer ones open first.
    let ordered = edits.map(|(id, edit)| match edit {
        Edit::Close(at, new) => ((*at, 0, usize::MAX - id), *at, *new),
        Edit::Open(at, new) => ((*at, 1, id), *at, new.as_str()),
        Edit::Replace(old, new) => ((old.start, 2, 0), old.end, new.as_str()),
    });
    let mut edits: Vec<_> = ordered.collect();
    edits.sort_unstable();
    // All mutations of a `const` function remove the same keyword.
    edits.dedup_by(|edit, previous| edit == previous && edit.0.1 == 2);
    let (mut rewritten, mut copied) = (String::new(), 0);
    for ((start, ..), end, new) in edits {
        rewritten.extend([&text[copied..start], new]);
        copied = end;
    }
    rewritten + &text[copied..]
}
