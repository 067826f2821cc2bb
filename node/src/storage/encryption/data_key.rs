//! The data key, which encrypts the records of the log and the values of the state store with AES-256-GCM.
//!
//! ```text
//! ciphertext [length of the text]  tag [16]  number u32  salt [12]
//! ```
//! A nonce must never be used twice with one key. The files cannot show which nonces are free: the last
//! writes before a crash may be missing, and a copy of the directory may be in use. So each process derives
//! its own key from the data key and a random salt (HKDF-SHA256), and counts its nonces from 0.

use crate::random;
use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Prk},
};
use quorate_core::wal::Cipher;
use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, Mutex, PoisonError, RwLock},
};

pub(super) const KEY_BYTES: usize = 32;
const SALT_BYTES: usize = 12;
const NUMBER_BYTES: usize = 4;
/// Difference between the lengths of the ciphertext and the text.
pub const OVERHEAD_BYTES: usize = MAX_TAG_LEN + NUMBER_BYTES + SALT_BYTES;
/// Maximum number of cached keys of earlier processes. Above this, the cache is cleared.
pub(crate) const OPENING_MAX: usize = 256;

type Salt = [u8; SALT_BYTES];

/// All writers of a data directory share one value.
pub struct DataKey {
    key: Prk,
    sealing: Mutex<Sealing>,
    opening: RwLock<HashMap<Salt, Arc<LessSafeKey>>>,
}

/// The key of this process.
struct Sealing {
    salt: Salt,
    key: Arc<LessSafeKey>,
    /// The nonce of the next text. After the last number, a new salt is drawn.
    number: u32,
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataKey").finish_non_exhaustive()
    }
}

fn derive(key: &Prk, salt: &Salt) -> Arc<LessSafeKey> {
    let info = [&b"quorate data"[..], salt];
    let derived = key.expand(&info, &AES_256_GCM).expect("a key is short enough to be derived");
    Arc::new(LessSafeKey::new(UnboundKey::from(derived)))
}

fn nonce(number: u32) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..NUMBER_BYTES].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

impl Sealing {
    fn begin(key: &Prk) -> Self {
        let salt = random();
        Self { salt, key: derive(key, &salt), number: 0 }
    }
}

impl DataKey {
    /// Draws a new salt, so that two values with the same key never share a nonce.
    #[must_use]
    pub fn new(key: &[u8; KEY_BYTES]) -> Self {
        let key = Prk::new_less_safe(HKDF_SHA256, key);
        let sealing = Mutex::new(Sealing::begin(&key));
        Self { key, sealing, opening: RwLock::default() }
    }

    /// A key with an unused nonce.
    fn next(&self) -> (Salt, Arc<LessSafeKey>, u32) {
        let mut sealing = self.sealing.lock().unwrap_or_else(PoisonError::into_inner);
        let number = sealing.number;
        let next = (sealing.salt, Arc::clone(&sealing.key), number);
        match number.checked_add(1) {
            Some(number) => sealing.number = number,
            None => *sealing = Sealing::begin(&self.key),
        }
        next
    }

    fn opening(&self, salt: Salt) -> Arc<LessSafeKey> {
        if let Some(key) = self.opening.read().unwrap_or_else(PoisonError::into_inner).get(&salt) {
            return Arc::clone(key);
        }
        let key = derive(&self.key, &salt);
        let mut opening = self.opening.write().unwrap_or_else(PoisonError::into_inner);
        if opening.len() >= OPENING_MAX {
            opening.clear();
        }
        opening.insert(salt, Arc::clone(&key));
        key
    }
}

impl Cipher for DataKey {
    fn seal(&self, place: &[u8], bytes: &mut Vec<u8>, start: usize) {
        let (salt, key, number) = self.next();
        let tag = key.seal_in_place_separate_tag(nonce(number), Aad::from(place), &mut bytes[start..]);
        bytes.extend_from_slice(tag.expect("a text is below 64 GiB").as_ref());
        bytes.extend_from_slice(&number.to_le_bytes());
        bytes.extend_from_slice(&salt);
    }

    fn open(&self, place: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (sealed, salt) = sealed.split_last_chunk()?;
        let (sealed, number) = sealed.split_last_chunk()?;
        let mut text = sealed.to_vec();
        let nonce = nonce(u32::from_le_bytes(*number));
        let length = self.opening(*salt).open_in_place(nonce, Aad::from(place), &mut text).ok()?.len();
        text.truncate(length);
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed(key: &DataKey, place: &[u8], text: &[u8]) -> Vec<u8> {
        let mut bytes = text.to_vec();
        key.seal(place, &mut bytes, 0);
        bytes
    }

    /// Files in this format must stay readable forever.
    #[test]
    fn the_format_of_encrypted_text_is_stable() {
        let key = DataKey::new(&[7; KEY_BYTES]);
        let salt = *b"twelve bytes";
        *key.sealing.lock().unwrap() = Sealing { salt, key: derive(&key.key, &salt), number: 258 };
        let bytes = sealed(&key, b"a place", b"a text");
        let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(text, "b4044ec406739f415b0938ee13e0938db6df3953bc19020100007477656c7665206279746573");
        assert_eq!(DataKey::new(&[7; KEY_BYTES]).open(b"a place", &bytes).unwrap(), b"a text");
    }

    #[test]
    fn only_unchanged_text_in_its_place_can_be_decrypted() {
        let key = DataKey::new(&[7; KEY_BYTES]);
        let bytes = sealed(&key, b"here", b"a text");
        assert_eq!(bytes.len(), 6 + OVERHEAD_BYTES);
        assert_eq!(key.open(b"here", &bytes).unwrap(), b"a text");
        assert_eq!(key.open(b"there", &bytes), None);
        assert_eq!(DataKey::new(&[8; KEY_BYTES]).open(b"here", &bytes), None);
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(key.open(b"here", &changed), None, "byte {at}");
            assert_eq!(key.open(b"here", &bytes[..at]), None, "cut at {at}");
        }
    }

    /// Encrypts one text for one place repeatedly, as after an interrupted write: in one process, in two, and
    /// at the end of the numbers.
    #[test]
    fn a_nonce_is_never_used_twice() {
        let processes = [DataKey::new(&[7; KEY_BYTES]), DataKey::new(&[7; KEY_BYTES])];
        let mut seen = std::collections::BTreeSet::new();
        for key in &processes {
            key.sealing.lock().unwrap().number = u32::MAX - 3;
            for _ in 0..8 {
                let bytes = sealed(key, b"here", b"a text");
                assert!(
                    seen.insert(bytes[bytes.len() - NUMBER_BYTES - SALT_BYTES..].to_vec()),
                    "a nonce was used twice"
                );
                assert_eq!(processes[0].open(b"here", &bytes).unwrap(), b"a text");
            }
        }
        assert_eq!(processes[0].opening.read().unwrap().len(), 4);
    }

    #[test]
    fn the_number_of_cached_keys_is_limited() {
        let reader = DataKey::new(&[7; KEY_BYTES]);
        for _ in 0..OPENING_MAX + 10 {
            let bytes = sealed(&DataKey::new(&[7; KEY_BYTES]), b"here", b"a text");
            assert_eq!(reader.open(b"here", &bytes).unwrap(), b"a text");
        }
        assert_eq!(reader.opening.read().unwrap().len(), 10);
    }
}
