//! Parses query strings and forms.

use bytes::Bytes;
use percent_encoding::percent_decode;

/// Returns decoded names and values in order. Values may contain any bytes.
pub(crate) fn pairs(encoded: &[u8]) -> impl Iterator<Item = (String, Bytes)> {
    let decoded = |text: &[u8]| {
        let spaced: Vec<u8> = text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
        percent_decode(&spaced).collect::<Vec<u8>>()
    };
    encoded.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()).map(move |pair| {
        let end = pair.iter().position(|byte| *byte == b'=').unwrap_or(pair.len());
        let value = pair.get(end + 1..).unwrap_or_default();
        (String::from_utf8_lossy(&decoded(&pair[..end])).into_owned(), decoded(value).into())
    })
}
