//! The names of members, which the process log adds to each line that has their IDs. Code that logs needs
//! only the ID.

use quorate_core::types::MemberId;
use serde_json::{Map, Value};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::{PoisonError, RwLock},
};

/// Names that are kept. A removed member keeps its name, because lines about it follow its removal.
pub(crate) const MEMBER_NAMES_MAX: usize = 256;
/// IDs are hashes of 64 bits. A shorter word, such as "2" or "added", is not looked up.
const ID_DIGITS_MIN: usize = 8;

/// Like the log itself, there is one for the process.
pub(crate) static MEMBER_NAMES: MemberNames = MemberNames::new();

/// Ordered by the time at which each name was last learned.
pub(crate) struct MemberNames(RwLock<VecDeque<(MemberId, String)>>);

impl MemberNames {
    const fn new() -> Self {
        Self(RwLock::new(VecDeque::new()))
    }

    /// Adds or replaces names. The empty name of a member that has not started yet replaces none.
    pub(crate) fn learn(&self, members: impl IntoIterator<Item = (MemberId, String)>) {
        for (id, name) in members.into_iter().filter(|(_, name)| !name.is_empty()) {
            let mut names = self.0.write().unwrap_or_else(PoisonError::into_inner);
            names.retain(|(known, _)| *known != id);
            if names.len() == MEMBER_NAMES_MAX {
                names.pop_front();
            }
            names.push_back((id, name));
        }
    }

    /// Adds `remote-peer-name` after a field such as `remote-peer-id`, and `member-names` for IDs inside of
    /// texts. The texts stay unchanged, because programs search them and operators copy commands from them.
    pub(crate) fn add_to(&self, message: &str, fields: Map<String, Value>) -> Map<String, Value> {
        let mut named = Map::new();
        let mut mentioned = self.mentioned_in(message);
        for (key, value) in fields {
            let text = value.as_str().unwrap_or_default();
            if let Some(name) = self.name_of(text) {
                let name_key = format!("{}-name", key.trim_end_matches("-id"));
                named.insert(key, value);
                named.entry(name_key).or_insert(Value::String(name));
            } else {
                mentioned.extend(self.mentioned_in(text));
                named.insert(key, value);
            }
        }
        if !mentioned.is_empty() {
            named.insert("member-names".to_owned(), Vec::from_iter(mentioned).join(",").into());
        }
        named
    }

    /// `ID=NAME` for each known ID in a text.
    fn mentioned_in(&self, text: &str) -> BTreeSet<String> {
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
        words.filter_map(|word| Some(format!("{word}={}", self.name_of(word)?))).collect()
    }

    fn name_of(&self, word: &str) -> Option<String> {
        let id = MemberId(u64::from_str_radix(word, 16).ok().filter(|_| word.len() >= ID_DIGITS_MIN)?);
        let names = self.0.read().unwrap_or_else(PoisonError::into_inner);
        names.iter().find(|(known, _)| *known == id).map(|(_, name)| name.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ids_in_fields_and_in_texts_get_their_newest_names() {
        let names = MemberNames::new();
        let a = MemberId(0xaaaa_0001);
        let b = MemberId(0xbbbb_0002);
        let learned = [(a, "old"), (b, "b"), (a, "a"), (b, ""), (MemberId(2), "short")];
        names.learn(learned.map(|(id, name)| (id, name.to_owned())));
        let mut fields = json!({
            "remote-peer-id": "aaaa0001", "leader": "bbbb0002", "cluster-id": "cccc0003", "term": 2,
            "error": "member bbbb0002: 2 entries differ"
        });
        let named = names.add_to("run `member remove aaaa0001`", fields.as_object().unwrap().clone());
        fields["remote-peer-name"] = "a".into();
        fields["leader-name"] = "b".into();
        fields["member-names"] = "aaaa0001=a,bbbb0002=b".into();
        assert_eq!(Value::Object(named), fields);
    }

    #[test]
    fn the_names_of_long_removed_members_are_dropped() {
        let names = MemberNames::new();
        for added in (0xbbbb_0000_u64..).take(MEMBER_NAMES_MAX) {
            names.learn([0xaaaa_0001, added].map(|id| (MemberId(id), "a".to_owned())));
        }
        let is_known = ["aaaa0001", "bbbb0000", "bbbb0001"].map(|id| names.name_of(id).is_some());
        assert_eq!(is_known, [true, false, true]);
    }
}
