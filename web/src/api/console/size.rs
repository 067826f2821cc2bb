//! Sizes for people, in the verdict and in the output of commands.

/// Bytes with a binary unit, as in the charts of the console: `25 B`, `1.5 KiB`, `32 MiB`.
#[must_use]
pub fn size_text(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let unit = (bytes.max(1).ilog2() as usize / 10).min(UNITS.len() - 1);
    let value = bytes as f64 / (1_u64 << (10 * unit)) as f64;
    let rounded = if value < 100.0 { (value * 10.0).round() / 10.0 } else { value.round() };
    format!("{rounded} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_at_most_one_decimal() {
        let texts = [0, 1_023, 1_550, 200_000, 32 << 20].map(size_text);
        assert_eq!(texts, ["0 B", "1023 B", "1.5 KiB", "195 KiB", "32 MiB"]);
    }
}
