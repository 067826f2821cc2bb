//! Runs every reader on its corpus in every test run.

use crate::READERS;
use std::{fs, path::Path};

#[test]
fn every_reader_accepts_its_corpus() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    for (name, read) in READERS {
        let files = fs::read_dir(corpus.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
        let count =
            files.map(|file| read(&fs::read(file.expect("listed").path()).expect("readable"))).count();
        assert!(count > 0, "{name} has no corpus");
    }
    assert_eq!(fs::read_dir(&corpus).expect("there is one").count(), READERS.len(), "a folder of no reader");
}
