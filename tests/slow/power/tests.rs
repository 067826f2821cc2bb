//! Cuts the power of small C programs, and checks that the remaining files are exactly the possible states of
//! a disk.

use super::{
    supply::PowerSupply,
    undo::{NOTES, Rewinder, cut_power},
};
use harness::programs::compile;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use std::{
    collections::BTreeSet,
    fs,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::{Command, Output},
};
use tempfile::TempDir;

/// Number of repetitions, more than enough to see every possible state.
const CUTS: u64 = 200;

/// Helpers for the C programs. Each sector is filled with one letter.
const PRELUDE: &str = r#"
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/fs.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static char sectors[8 * 512];
static int make(const char *name) { return open(name, O_CREAT | O_WRONLY, 0600); }
static void put(int file, const char *letters, int at) {
    int count = strlen(letters);
    for (int sector = 0; sector < count; sector++) memset(sectors + 512 * sector, letters[sector], 512);
    if (pwrite(file, sectors, 512 * count, 512 * at) != 512 * count) _exit(3);
}
static void sync_names(const char *folder) { if (fsync(open(folder, O_RDONLY))) _exit(4); }
/* A file that is durable with all there is to it. */
static int durable(const char *name, const char *letters) {
    int file = make(name);
    put(file, letters, 0);
    if (fsync(file)) _exit(4);
    sync_names(".");
    return file;
}
static void die(void) { kill(getpid(), SIGKILL); }
"#;

struct Program {
    supply: PowerSupply,
    /// A folder in memory, where syncs are fast. Programs may not be executable there.
    disks: TempDir,
}

impl Program {
    fn new(main: &str) -> Self {
        let supply = PowerSupply::new().unwrap();
        let text = format!("{PRELUDE}\nint main(void) {{\n{main}\n}}\n");
        compile(
            &text,
            &["-pthread", "-Wno-unused-function", "-Wno-unused-result"],
            &supply.folder.path().join("program"),
        )
        .unwrap();
        Self { supply, disks: tempfile::tempdir_in("/dev/shm").unwrap() }
    }

    fn places(&self) -> (PathBuf, PathBuf) {
        (self.disks.path().join("disk"), self.disks.path().join("undo"))
    }

    fn run(&self) -> Output {
        let (disk, undo) = self.places();
        for folder in [&disk, &undo] {
            let _ = fs::remove_dir_all(folder);
            fs::create_dir(folder).unwrap();
        }
        let mut command = Command::new(self.supply.folder.path().join("program"));
        command.current_dir(&disk).env_clear().envs(self.supply.environment(&disk, &undo)).output().unwrap()
    }

    /// All states of the disk after a power cut: every file with the letters of its sectors, `.` for zeros.
    /// The sync with the number `failing` fails, or none with 0.
    fn states(&self, failing: u64) -> BTreeSet<String> {
        let state = |seed| {
            self.supply.fail_at(failing).unwrap();
            let output = self.run();
            assert_eq!(output.status.signal(), Some(9), "{output:?}");
            let (disk, undo) = self.places();
            cut_power(&disk, &undo, &mut ChaCha8Rng::seed_from_u64(seed)).unwrap();
            let mut state = Vec::new();
            describe(&disk, "", &mut state);
            state.join(" ")
        };
        (0..CUTS).map(state).collect()
    }
}

fn describe(folder: &Path, above: &str, state: &mut Vec<String>) {
    let mut entries: Vec<_> = fs::read_dir(folder).unwrap().map(Result::unwrap).collect();
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let name = format!("{above}{}", entry.file_name().display());
        if entry.path().is_dir() {
            state.push(format!("{name}/"));
            describe(&entry.path(), &format!("{name}/"), state);
        } else {
            let letter = |sector: &[u8]| {
                assert!(
                    sector.len() == 512 && sector.iter().all(|byte| *byte == sector[0]),
                    "{name} has a torn sector"
                );
                if sector[0] == 0 { '.' } else { char::from(sector[0]) }
            };
            state.push(format!(
                "{name}={}",
                fs::read(entry.path()).unwrap().chunks(512).map(letter).collect::<String>()
            ));
        }
    }
}

#[track_caller]
fn leaves(main: &str, states: &[&str]) {
    let expected: BTreeSet<_> = states.iter().map(|state| (*state).to_owned()).collect();
    assert_eq!(Program::new(&format!("{main}\ndie();")).states(0), expected);
}

#[test]
fn each_sector_has_its_synced_or_its_new_content() {
    leaves(r#"put(durable("f", "aa"), "bb", 0);"#, &["f=aa", "f=ab", "f=ba", "f=bb"]);
}

#[test]
fn sectors_written_twice_may_have_the_intermediate_content() {
    leaves(r#"int f = durable("f", "a"); put(f, "b", 0); put(f, "c", 0);"#, &["f=a", "f=b", "f=c"]);
}

#[test]
fn syncs_preserve_only_earlier_writes() {
    leaves(r#"int f = durable("f", "a"); put(f, "b", 0); fdatasync(f); put(f, "c", 0);"#, &["f=b", "f=c"]);
    leaves(r#"int f = durable("f", "ab"); put(f, "c", 0); fsync(f);"#, &["f=cb"]);
}

#[test]
fn failed_syncs_lose_data_that_is_not_written_again() {
    // `durable` syncs the file and its directory, so the third sync fails and the fourth succeeds.
    for (again, states) in [("", ["f=ac"]), (r#"put(f, "b", 0);"#, ["f=bc"])] {
        let program = Program::new(&format!(
            r#"int f = durable("f", "aa"); put(f, "b", 0); fsync(f); put(f, "c", 1); {again} fsync(f); die();"#
        ));
        let found = program.states(3);
        assert_eq!(found.into_iter().collect::<Vec<_>>(), states);
    }
}

#[test]
fn extended_files_may_lack_their_new_content() {
    leaves(
        r#"put(durable("f", "a"), "bc", 1);"#,
        &["f=a", "f=a.", "f=ab", "f=a..", "f=ab.", "f=a.c", "f=abc"],
    );
    leaves(r#"ftruncate(durable("f", "a"), 1536);"#, &["f=a", "f=a.."]);
}

#[test]
fn truncated_data_returns_completely_or_not_at_all() {
    leaves(r#"ftruncate(durable("f", "abc"), 512);"#, &["f=abc", "f=a"]);
    leaves(
        r#"durable("f", "ab"); put(open("f", O_WRONLY | O_TRUNC), "c", 0);"#,
        &["f=ab", "f=", "f=.", "f=c"],
    );
}

#[test]
fn renames_over_a_file_are_atomic() {
    let replace = r#"durable("current", "a"); int f = make("new"); put(f, "b", 0); fsync(f); rename("new", "current");"#;
    leaves(replace, &["current=a", "current=a new=b", "current=b"]);
    leaves(&format!(r#"{replace} sync_names(".");"#), &["current=b"]);
}

#[test]
fn deletions_are_durable_once_the_directory_is_synced() {
    leaves(r#"durable("f", "a"); unlink("f");"#, &["f=a", ""]);
    leaves(r#"durable("f", "a"); unlink("f"); sync_names(".");"#, &[""]);
    let folder = r#"mkdir("d", 0700); int f = make("d/f"); put(f, "a", 0); fsync(f); sync_names("d");"#;
    leaves(folder, &["", "d/ d/f=a"]);
    leaves(&format!(r#"{folder} sync_names("."); unlink("d/f"); rmdir("d");"#), &["d/ d/f=a", "d/", ""]);
}

#[test]
fn successive_renames_are_undone_in_order() {
    leaves(
        r#"int f = make("a"); put(f, "x", 0); fsync(f); rename("a", "b"); rename("b", "c");"#,
        &["", "a=x", "b=x", "c=x"],
    );
}

#[test]
fn every_way_of_writing_is_intercepted() {
    // A direct system call, another thread, a duplicated descriptor, and a vectored write.
    let bare = r#"
        int f = durable("f", "abcd");
        memset(sectors, 'x', 512);
        long written, number = SYS_pwrite64;
        register long at __asm__("r10") = 0;
        __asm__ volatile("syscall" : "=a"(written) : "a"(number), "D"(f), "S"(sectors), "d"(512L), "r"(at) : "rcx", "r11", "memory");
        if (written != 512) _exit(5);"#;
    leaves(bare, &["f=abcd", "f=xbcd"]);
    let thread = r#"
        void *other(void *file) { put(*(int *)file, "x", 1); return NULL; }
        int f = durable("f", "abcd"), copy = dup(f);
        pthread_t thread;
        pthread_create(&thread, NULL, other, &copy);
        pthread_join(thread, NULL);"#;
    leaves(thread, &["f=abcd", "f=axcd"]);
    let parts = r#"
        int f = durable("f", "abcd");
        memset(sectors, 'x', 1024);
        struct iovec parts[] = {{sectors, 512}, {sectors + 512, 512}};
        lseek(f, 1024, SEEK_SET);
        if (writev(f, parts, 2) != 1024) _exit(5);"#;
    leaves(parts, &["f=abcd", "f=abxd", "f=abcx", "f=abxx"]);
}

#[test]
fn writes_through_o_dsync_are_durable() {
    leaves(r#"durable("f", "a"); put(open("f", O_WRONLY | O_DSYNC), "b", 0);"#, &["f=b"]);
}

#[test]
fn a_rewound_disk_has_the_states_of_each_earlier_sync() {
    let program = Program::new(
        r#"int f = durable("f", "a"); put(f, "b", 0); fsync(f);
        ftruncate(f, 0); fsync(f); rename("f", "g"); sync_names("."); unlink("g"); die();"#,
    );
    program.run();
    let (disk, undo) = program.places();
    let notes = fs::read(undo.join(NOTES)).unwrap();
    let [copies, target] = ["copies", "target"].map(|name| program.disks.path().join(name));
    let mut rewinder = Rewinder::new(&disk, &undo, &notes, &copies).unwrap();
    let mut found = Vec::new();
    for position in rewinder.sync_points().into_iter().rev() {
        rewinder.rewind(position).unwrap();
        let state = |seed| {
            rewinder.cut_power(&target, &mut ChaCha8Rng::seed_from_u64(seed)).unwrap();
            let mut state = Vec::new();
            describe(&target, "", &mut state);
            fs::remove_dir_all(&target).unwrap();
            state.join(" ")
        };
        let states: BTreeSet<String> = (0..CUTS).map(state).collect();
        found.insert(0, Vec::from_iter(states).join("|"));
    }
    assert_eq!(found, ["|f=|f=.|f=a", "|f=a", "f=a|f=b", "f=|f=b", "f=|g=", "|g="]);
}

#[test]
fn unsupported_system_calls_abort_the_process() {
    for (call, words) in [
        (
            r#"mmap(NULL, 512, PROT_READ | PROT_WRITE, MAP_SHARED, open("f", O_RDWR), 0);"#,
            "shared file mappings are not supported",
        ),
        ("syscall(SYS_io_uring_setup, 8, sectors);", "not supported (425)"),
        ("fallocate(f, 0, 0, 4096);", "not supported"),
        (r#"link("f", "g");"#, "not supported"),
    ] {
        let output = Program::new(&format!(r#"int f = durable("f", "a"); {call} return f;"#)).run();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.signal() == Some(6) && text.contains(words), "{call}: {output:?}");
    }
}
