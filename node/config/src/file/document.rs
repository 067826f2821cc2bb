//! The content of a YAML file as etcd sees it: its library follows YAML 1.1, and has own rules for repeated keys.

use anyhow::Result;
use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{DuplicateKeyPolicy, MergeKeyPolicy, NonFiniteFloatPolicy, Options};
use std::fmt;

pub(super) enum Node {
    Null,
    Boolean(bool),
    /// Without an exponent, and without a fraction if it is whole.
    Number(String),
    Text(String),
    List(Vec<Self>),
    /// A later entry replaces an earlier one of the same name, even if it comes from a merge (`<<`).
    Map(Vec<(String, Self)>),
}

/// The first document, which alone counts, and the later ones that have content.
pub(super) fn parse(text: &str) -> Result<(Node, Vec<Node>)> {
    let mut options = Options::default();
    options.duplicate_keys = DuplicateKeyPolicy::PassThrough;
    options.merge_keys = MergeKeyPolicy::AsOrdinary;
    options.legacy_octal_numbers = true;
    options.skip_null_documents = false;
    options.non_finite_float_policy = NonFiniteFloatPolicy::AsString;
    // The lines around a mistake may have a password.
    options.with_snippet = false;
    let mut bytes = text.as_bytes();
    let mut documents = serde_saphyr::read_with_options(&mut bytes, options);
    // The text of a YAML error already contains its cause.
    let first = documents.next().transpose().map_err(anyhow::Error::msg)?;
    let mut later = Vec::new();
    for document in documents {
        match document {
            Ok(Node::Null) => {}
            Ok(node) => later.push(node),
            // etcd does not read this far, so a mistake is no error.
            Err(_) => {
                later.push(Node::Text(String::new()));
                break;
            }
        }
    }
    Ok((first.unwrap_or(Node::Null), later))
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a setting")
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Boolean(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Node, E> {
        Ok(Node::Number(number.to_string()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Node, E> {
        Ok(Node::Number(number.to_string()))
    }

    fn visit_u128<E>(self, number: u128) -> Result<Node, E> {
        Ok(Node::Number(number.to_string()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Node, E> {
        Ok(Node::Number(number.to_string()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Node, E> {
        Ok(Node::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Node::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Node, A::Error> {
        let mut map = Vec::new();
        while let Some(key) = entries.next_key::<String>()? {
            let merged = match (key.as_str(), entries.next_value()?) {
                ("<<", Node::List(maps)) => maps,
                ("<<", other) => vec![other],
                (_, value) => {
                    map.push((key, value));
                    continue;
                }
            };
            for other in merged.into_iter().rev() {
                let Node::Map(other) = other else { return Err(de::Error::custom("<< needs a map")) };
                map.extend(other);
            }
        }
        Ok(Node::Map(map))
    }
}
