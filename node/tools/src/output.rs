//! Output of commands. A reader that closes the pipe, such as `head`, must not make a command panic.

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use comfy_table::{CellAlignment, Table, presets::NOTHING};
use serde::Serialize;
use std::{
    fmt::Display,
    fs::Permissions,
    io::{self, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::ExitCode,
};

/// The exit code of a command, or the error to print.
pub(crate) type Outcome = Result<ExitCode>;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Format {
    /// Text for people
    #[value(alias = "simple")]
    Table,
    /// JSON
    Json,
    /// YAML
    Yaml,
}

/// Prints a line and flushes it, because a program may wait for it.
///
/// # Errors
/// Standard output that is closed or full.
pub fn print_line(line: impl Display) -> io::Result<()> {
    print(&format!("{line}\n"))
}

/// Prints a line for people to standard error. If it is closed, the line is lost.
pub fn report(line: impl Display) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// Prints text and flushes it.
///
/// # Errors
/// Standard output that is closed or full.
pub(crate) fn print(text: &str) -> io::Result<()> {
    let mut output = io::stdout().lock();
    output.write_all(text.as_bytes())?;
    output.flush()
}

pub(crate) fn json(value: &impl Serialize) -> Result<String, serde_json::Error> {
    serde_json::to_string_pretty(value).map(|text| text + "\n")
}

pub(crate) fn yaml(value: &impl Serialize) -> Result<String, serde_saphyr::ser::Error> {
    serde_saphyr::to_string(value)
}

/// Replaces a file atomically, so that readers see the old or the new text. `mode` overrides the umask.
pub(crate) fn replace(file: &Path, text: &str, mode: Option<u32>) -> Result<()> {
    let mut new = file.to_path_buf().into_os_string();
    new.push(".new");
    std::fs::write(&new, text)
        .and_then(|()| {
            mode.map_or(Ok(()), |mode| std::fs::set_permissions(&new, Permissions::from_mode(mode)))
        })
        .and_then(|()| std::fs::rename(&new, file))
        .with_context(|| format!("cannot write {}", file.display()))
}

/// Aligned columns below a `header`, which may be empty.
pub(crate) fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    if !header.is_empty() {
        table.add_row(header.to_vec());
    }
    table.load_preset(NOTHING).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt() + "\n"
}

/// A table as etcd's tools print it.
pub(crate) fn framed_table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_preset("││──├─┼┤│    ┬┴┌┐└┘").set_header(header.to_vec()).add_rows(rows);
    // The library would put an odd space before a centred title, and etcd's tools put it behind.
    let widths = table.column_max_content_widths().into_iter().map(usize::from);
    table.set_header(
        header.iter().zip(widths).map(|(title, width)| format!("{title:^width$}")).collect::<Vec<_>>(),
    );
    table.column_iter_mut().for_each(|column| column.set_cell_alignment(CellAlignment::Right));
    let has_rows = !table.is_empty();
    table.lines().filter(|line| has_rows || !line.starts_with('├')).map(|line| line + "\n").collect()
}

/// Bytes with a decimal unit, as etcd's tools print them: two digits at least.
pub(crate) fn etcd_size(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["B", "kB", "MB", "GB", "TB", "PB"];
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let mut unit = 0;
    let mut value = bytes as f64;
    while value >= 1_000.0 && unit + 1 < UNITS.len() {
        value /= 1_000.0;
        unit += 1;
    }
    let value = (value * 10.0 + 0.5).floor() / 10.0;
    if value < 10.0 { format!("{value:.1} {}", UNITS[unit]) } else { format!("{value:.0} {}", UNITS[unit]) }
}

pub(crate) fn print_completions(shell: clap_complete::Shell, mut command: clap::Command) -> Result<()> {
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    Ok(print(&String::from_utf8(script)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_columns_of_a_table_are_aligned() {
        let rows = [["ADDRESS", "WEIGHT"], ["127.0.0.1:80", "1"]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(table(&[], rows), "ADDRESS       WEIGHT\n127.0.0.1:80  1\n");
    }
}
