//! The one rule for a password in a file, on standard input or at a prompt.

use anyhow::{Result, ensure};

/// The password is the only line of the text, without its line break. Spaces are part of it.
///
/// # Errors
/// The text has no such line. The error has no part of the text.
pub fn from_text(text: &str) -> Result<String> {
    // UTF-16 without a byte order mark is valid UTF-8, with a NUL beside each letter.
    ensure!(!text.contains('\0'), "it has a NUL byte: save the password as UTF-8");
    ensure!(!text.trim().is_empty(), "it is empty: give a password");
    let (line, rest) = text.split_once(['\n', '\r']).unwrap_or((text, ""));
    ensure!(rest.trim().is_empty(), "it has several lines: keep only the line with the password");
    Ok(line.to_owned())
}
