//! Encryption of records. The host provides keys and randomness; core binds each record to its header and
//! position.

use alloc::vec::Vec;
use core::fmt;

/// Authenticated encryption with the host's keys.
pub trait Cipher: fmt::Debug + Send + Sync {
    /// Encrypts `bytes` from `start` on in place and appends what decryption needs. Each call must give a
    /// different result, because a torn record is written again at the same position. `place` is
    /// authenticated but not stored.
    fn seal(&self, place: &[u8], bytes: &mut Vec<u8>, start: usize);

    /// The decrypted bytes. `None` if they were encrypted with another key or for another place, or were
    /// changed.
    fn open(&self, place: &[u8], sealed: &[u8]) -> Option<Vec<u8>>;
}
