//! Decrypts the Raft log of an encrypted member, by the format in docs/design/storage.md. Sharing no code
//! with the product makes this an independent check of that document.

use anyhow::{Context as _, Result, anyhow};
use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Prk},
};
use quorate_core::{storage::codec, wal::Cipher};
use serde::Deserialize;
use std::{fs, path::Path, sync::Arc};

/// The master key of all encrypted members in tests, and its line in the key file.
const MASTER_KEY: [u8; 32] = [7; 32];
pub const MASTER_KEY_LINE: &str = "suites BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=\n";
const COPY_BYTES: usize = 4096;

#[derive(Debug)]
struct DataKey(Prk);

/// The wrapped data key in a data directory.
#[derive(Deserialize)]
struct Wrapped {
    _master: String,
    nonce: [u8; 12],
    sealed: Vec<u8>,
}

/// Returns the cipher for the log in a data directory, or `None` if the log is not encrypted.
pub fn cipher(data_dir: &Path) -> Result<Option<Arc<dyn Cipher>>> {
    let path = data_dir.join("member/key");
    if !path.exists() {
        return Ok(None);
    }
    let (wrapped, _): (Wrapped, _) = codec::decode(1, &fs::read(path)?, COPY_BYTES)?;
    let master = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &MASTER_KEY).map_err(|_| anyhow!("no key"))?);
    let key = open(&master, wrapped.nonce, b"quorate data key", &wrapped.sealed)
        .context("the data key is not encrypted with the tests' master key")?;
    Ok(Some(Arc::new(DataKey(Prk::new_less_safe(HKDF_SHA256, &key)))))
}

fn open(key: &LessSafeKey, nonce: [u8; 12], place: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let mut text = sealed.to_vec();
    let length =
        key.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::from(place), &mut text).ok()?.len();
    text.truncate(length);
    Some(text)
}

impl Cipher for DataKey {
    /// The log is only read here, so nothing is ever encrypted.
    fn seal(&self, _: &[u8], _: &mut Vec<u8>, _: usize) {}

    fn open(&self, place: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (sealed, salt) = sealed.split_last_chunk::<12>()?;
        let (sealed, number) = sealed.split_last_chunk::<4>()?;
        let mut nonce = [0; 12];
        nonce[..4].copy_from_slice(number);
        let info = [&b"quorate data"[..], salt];
        let key = UnboundKey::from(self.0.expand(&info, &AES_256_GCM).ok()?);
        open(&LessSafeKey::new(key), nonce, place, sealed)
    }
}
