//! Tests of encryption: records are unreadable and bound to their position. The cipher is a toy with the same
//! contract.

use super::torn::{flip_below_the_synced_mark, long_log_as};
use super::*;
use alloc::{string::ToString, sync::Arc};
use core::sync::atomic::{AtomicU32, Ordering};
use crc32c::crc32c_append;

/// A counter makes each result different.
#[derive(Debug)]
struct Toy(u32);

static SEALED: AtomicU32 = AtomicU32::new(1);

pub(super) fn cipher(is_encrypted: bool) -> Option<Arc<dyn Cipher>> {
    is_encrypted.then(|| Arc::new(Toy(0x5eed)) as Arc<dyn Cipher>)
}

impl Toy {
    fn turn(&self, number: u32, bytes: &mut [u8]) {
        for (at, byte) in bytes.iter_mut().enumerate() {
            *byte ^= crc32c_append(self.0 ^ number, &at.to_le_bytes()).to_le_bytes()[0];
        }
    }
}

impl Cipher for Toy {
    fn seal(&self, place: &[u8], bytes: &mut Vec<u8>, start: usize) {
        let number = SEALED.fetch_add(1, Ordering::Relaxed);
        let proof = crc32c_append(crc32c_append(self.0, place), &bytes[start..]);
        self.turn(number, &mut bytes[start..]);
        bytes.extend_from_slice(&proof.to_le_bytes());
        bytes.extend_from_slice(&number.to_le_bytes());
    }

    fn open(&self, place: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (sealed, number) = sealed.split_last_chunk::<4>()?;
        let (sealed, proof) = sealed.split_last_chunk::<4>()?;
        let mut bytes = sealed.to_vec();
        self.turn(u32::from_le_bytes(*number), &mut bytes);
        (crc32c_append(crc32c_append(self.0, place), &bytes).to_le_bytes() == *proof).then_some(bytes)
    }
}

#[test]
fn encrypted_log_has_no_plain_text() {
    let holds = |is_encrypted| {
        let (mut planner, mut disk) = started_as(is_encrypted);
        planner.append(&Record::Entry(entry(1, 3, 3_000)));
        write(&mut planner, &mut disk);
        assert_eq!(disk.recover().unwrap().entries.len(), 3);
        disk.files.values().any(|file| file.windows(100).any(|window| window == [3; 100]))
    };
    assert_eq!([false, true].map(holds), [true, false]);
}

#[test]
fn every_flipped_bit_of_an_encrypted_log_is_detected() {
    flip_below_the_synced_mark(long_log_as(true));
}

#[test]
fn log_opens_only_with_its_own_key() {
    let (mut disk, ..) = long_log_as(true);
    disk.is_encrypted = false;
    assert_eq!(disk.recover().unwrap_err(), WalDamage::Locked { segment: SegmentId(1) });
    let (mut disk, ..) = long_log_as(false);
    disk.is_encrypted = true;
    assert!(disk.recover().unwrap_err().to_string().contains("is not encrypted, but the log is"));
}

/// The checksums are correct, so only encryption reveals the exchange.
#[test]
fn exchanged_records_are_detected() {
    let exchanged = |is_encrypted| {
        let (mut planner, mut disk) = started_as(is_encrypted);
        for vote in [0xa, 0xb] {
            planner.append(&Record::HardState { term: Term(2), vote: Some(MemberId(vote)) });
        }
        let ops = write(&mut planner, &mut disk);
        let Some(WalOp::WriteAt { segment, offset, bytes }) = ops.first() else { panic!("{ops:?}") };
        let at = usize::try_from(*offset).unwrap();
        let length = bytes.len() / 2;
        disk.files.get_mut(segment).unwrap()[at..at + 2 * length].rotate_left(length);
        disk.recover()
    };
    assert_eq!(exchanged(false).unwrap().vote, Some(MemberId(0xa)));
    assert!(exchanged(true).unwrap_err().to_string().contains("cannot be decrypted"));
}
