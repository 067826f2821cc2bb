//! The text of an event or a violation: words for people, and typed subjects for the report.

use super::subject::Subject;
use std::fmt::Display;

/// Like `format!`, but the listed variables also become the subjects of the [`Text`], and a member appears
/// with its name: `about!([member, term], "{member} votes twice in term {term}")`.
macro_rules! about {
    ([$($name:ident),+], $format:literal $(, $argument:expr)* $(,)?) => {{
        let words = format!($format, $($argument,)* $($name = $crate::engine::text::shown($name.to_owned())),+);
        $crate::engine::text::Text::from(words)$(.with($name.to_owned()))+
    }};
}
pub(crate) use about;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, derive_more::Display)]
#[display("{words}")]
pub struct Text {
    pub words: String,
    pub subjects: Vec<Subject>,
    /// Earlier events about these subjects have led to this event.
    pub causes: Vec<Subject>,
}

impl Text {
    pub fn with(self, subject: impl Into<Subject>) -> Self {
        self.with_all([subject])
    }

    pub fn with_all(mut self, subjects: impl IntoIterator<Item = impl Into<Subject>>) -> Self {
        self.subjects.extend(subjects.into_iter().map(Into::<Subject>::into));
        self
    }

    pub fn because_of(mut self, causes: impl IntoIterator<Item = impl Into<Subject>>) -> Self {
        self.causes.extend(causes.into_iter().map(Into::<Subject>::into));
        self
    }

    pub fn is_about(&self, subject: &Subject) -> bool {
        self.subjects.iter().any(|of| of.overlaps(subject))
    }

    pub fn after(mut self, prefix: &str) -> Self {
        self.words.insert_str(0, prefix);
        self
    }
}

impl From<String> for Text {
    fn from(words: String) -> Self {
        Self { words, ..Self::default() }
    }
}

impl From<&str> for Text {
    fn from(words: &str) -> Self {
        words.to_owned().into()
    }
}

/// A subject as it appears in a text. Members have the names that the actors use: `n1`, `n2` and so on.
pub fn shown(value: impl Into<Subject> + Display) -> String {
    let words = value.to_string();
    let subject: Subject = value.into();
    subject.member().map_or(words, |member| format!("n{:x}", member + 1))
}
