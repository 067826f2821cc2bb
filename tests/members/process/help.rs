//! The help, suggestions, completions and man pages cover the member and the commands.

use super::quorate;
use std::{fs, process::Command};

/// Standard output after a success, otherwise standard error.
fn run(arguments: &[&str], exit: i32) -> String {
    let output = Command::new(quorate()).args(arguments).env_clear().output().unwrap();
    assert_eq!(output.status.code(), Some(exit), "{arguments:?}: {output:?}");
    String::from_utf8(if exit == 0 { output.stdout } else { output.stderr }).unwrap()
}

fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in {text}");
    }
}

#[test]
fn the_short_help_fits_on_a_screen() {
    let help = run(&["-h"], 0);
    assert!(help.lines().count() < 24 && help.lines().all(|line| line.len() <= 80), "{help}");
    assert_has(&help, &["quorate put greeting hello", "snapshot, backup", "--help"]);
}

#[test]
fn the_long_help_has_examples_commands_and_flags() {
    let help = run(&["--help"], 0);
    assert_has(&help, &["Examples:", "\n  backup ", "TLS for clients:", "--data-dir=", "ETCD_DATA_DIR"]);
    assert_eq!(run(&["help"], 0), help);
}

#[test]
fn mistyped_commands_and_flags_get_a_suggestion() {
    for (typed, meant) in [("gte", "get"), ("PUT", "put"), ("delete", "del"), ("data-dir", "--data-dir")] {
        assert_has(&run(&[typed, "a"], 1), &[&format!("Did you mean `{meant}`?")]);
    }
    assert!(!run(&["xylophone"], 1).contains("Did you mean"));
    assert_has(&run(&["--endpoins=a", "lock", "a"], 2), &["--endpoints"]);
}

#[test]
fn completions_have_the_commands_and_the_flags_of_a_member() {
    for shell in ["bash", "zsh", "fish"] {
        let script = run(&["completions", shell], 0);
        assert_has(&script, &["listen-client-urls", "move-leader", "sync-interval", "cacert"]);
        assert!(!script.contains("max-wals"), "{shell} offers a flag without effect");
    }
}

#[test]
fn man_pages_have_all_options_and_no_password_in_examples() {
    let folder = tempfile::tempdir().unwrap();
    run(&["man-pages", folder.path().to_str().unwrap()], 0);
    let page = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap().replace("\\-", "-");
    assert_has(&page("quorate.1"), &["--listen-client-urls", "quorate-backup(1)"]);
    assert_has(&page("quorate-backup.1"), &["--retention", "ETCDCTL_PASSWORD"]);
    assert_has(&page("quorate-snapshot-restore.1"), &["--data-dir"]);
    for file in fs::read_dir(folder.path()).unwrap() {
        let text = page(file.unwrap().file_name().to_str().unwrap());
        for example in text.lines().filter(|line| line.trim_start().starts_with("quorate ")) {
            let user = example.split([' ', '=']).skip_while(|word| *word != "--user").nth(1);
            assert!(!example.contains("--password") && !user.unwrap_or_default().contains(':'), "{example}");
        }
    }
}
