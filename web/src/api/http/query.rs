//! Parses query strings and forms.

use bytes::Bytes;
use percent_encoding::percent_decode;

/// Returns the parameters with one of these names in order, with their decoded values, which may contain any bytes.
/// Other parameters take no memory.
pub(crate) fn parameters<'a>(encoded: &[u8], names: &[&'a str]) -> impl Iterator<Item = (&'a str, Bytes)> {
    let longest = names.iter().map(|name| name.len()).max().unwrap_or_default();
    let mut given = Vec::new();
    encoded.split(|byte| *byte == b'&').filter_map(move |pair| {
        let end = pair.iter().position(|byte| *byte == b'=').unwrap_or(pair.len());
        given.clear();
        given.extend(decoded(&pair[..end]).take(longest + 1));
        let name = names.iter().find(|name| name.as_bytes() == given)?;
        let text = pair.get(end + 1..).unwrap_or_default();
        let mut value = Vec::with_capacity(text.len());
        decoded(text).for_each(|byte| value.push(byte));
        Some((*name, value.into()))
    })
}

fn decoded(text: &[u8]) -> impl Iterator<Item = u8> {
    let words = text.split(|byte| *byte == b'+');
    words.flat_map(|word| std::iter::once(b' ').chain(percent_decode(word))).skip(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_named_parameters_are_decoded() {
        let found: Vec<_> = parameters(b"x=1&&%61b=+%2B=%ff+&abc=2&ab&a=3", &["ab"]).collect();
        assert_eq!(found, [("ab", Bytes::from_static(b" +=\xff ")), ("ab", Bytes::new())]);
    }
}
