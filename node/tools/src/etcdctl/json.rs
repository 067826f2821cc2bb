//! The JSON of etcdctl. Unlike the JSON of protobuf, it has numbers for enums and for integers of 64 bits, and
//! escapes HTML. The conversion works on text, because a tree of a million keys needs far more memory.

use serde::Serialize;

/// Fields whose strings stay strings even if they look like numbers.
const TEXTS: [&str; 9] =
    ["endpoint", "key", "keys", "name", "range_end", "roles", "users", "value", "errors"];

pub fn text(value: &impl Serialize) -> String {
    with_ids(value, false)
}

/// With `is_hex`, the IDs of members and of the cluster are hexadecimal strings.
pub fn with_ids(value: &impl Serialize, is_hex: bool) -> String {
    // Only an enum value that is unknown to this program cannot be serialised.
    convert(&serde_json::to_string(value).unwrap_or_else(|_| "null".to_owned()), is_hex)
}

/// As [`text`], but an empty list is `null`.
pub fn list(values: &[impl Serialize]) -> String {
    if values.is_empty() { "null".to_owned() } else { text(&values) }
}

fn convert(mut rest: &str, is_hex: bool) -> String {
    let mut converted = String::with_capacity(rest.len());
    let mut field = "";
    while let Some((before, after)) = rest.split_once('"') {
        converted += before;
        let mut end = 0;
        while after.as_bytes()[end] != b'"' {
            end += if after.as_bytes()[end] == b'\\' { 2 } else { 1 };
        }
        let string = &after[..end];
        rest = &after[end + 1..];
        if rest.starts_with(':') {
            field = string;
        }
        match (field, string, string.parse::<i128>()) {
            ("type", "DELETE", _) | ("alarm", "NOSPACE", _) | ("permType", "WRITE", _) => converted += "1",
            ("alarm", "CORRUPT", _) | ("permType", "READWRITE", _) => converted += "2",
            ("cluster_id" | "member_id" | "ID", _, Ok(id)) if is_hex => converted += &format!("\"{id:x}\""),
            (_, _, Ok(_)) if !TEXTS.contains(&field) => converted += string,
            _ => {
                converted.push('"');
                for letter in string.chars() {
                    match letter {
                        '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                            converted += &format!("\\u{:04x}", u32::from(letter));
                        }
                        _ => converted.push(letter),
                    }
                }
                converted.push('"');
            }
        }
    }
    converted + rest
}
