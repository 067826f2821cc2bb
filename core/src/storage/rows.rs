//! Rows of [`Table::Meta`]. Each is a frame around one struct encoded with postcard, so that damage is
//! detected.

use super::{ReadFailed, StateReader, Table, WriteBatch};
use crate::storage::codec;
use alloc::{format, vec::Vec};
use bytes::Bytes;
use core::{fmt::Display, ops::ControlFlow};
use serde::{Serialize, de::DeserializeOwned};

/// Version of the rows' frames.
const ROW_VERSION: u8 = 1;

pub(crate) fn put<T: Serialize>(key: Bytes, row: &T, batch: &mut WriteBatch) {
    batch.put(Table::Meta, key, codec::encoded(ROW_VERSION, row));
}

pub(crate) fn delete(key: Bytes, batch: &mut WriteBatch) {
    batch.delete(Table::Meta, key);
}

pub(crate) fn get<R: StateReader, T: DeserializeOwned>(
    reader: &R,
    key: &[u8],
) -> Result<Option<T>, ReadFailed> {
    reader.get(Table::Meta, key)?.map(|stored| decode(key, &stored)).transpose()
}

pub(crate) fn is_empty<R: StateReader>(reader: &R) -> Result<bool, ReadFailed> {
    let mut is_empty = true;
    let visit = &mut |_: &[u8], _| {
        is_empty = false;
        ControlFlow::Break(())
    };
    reader.scan(Table::Meta, &[], &[], visit)?;
    Ok(is_empty)
}

/// The rows whose keys begin with `prefix`, in order. `parse` turns the rest of each key into a name.
pub(crate) fn get_all<R: StateReader, K, T: DeserializeOwned>(
    reader: &R,
    prefix: &[u8],
    parse: impl Fn(&[u8]) -> Option<K>,
) -> Result<Vec<(K, T)>, ReadFailed> {
    let mut end = prefix.to_vec();
    *end.last_mut().expect("a prefix is not empty") += 1;
    let mut rows = Vec::new();
    let mut read = Ok(());
    reader.scan(Table::Meta, prefix, &end, &mut |key, stored| {
        let name = parse(&key[prefix.len()..]).ok_or_else(|| unreadable(key, "unknown type of row"));
        read = name.and_then(|name| Ok((name, decode(key, &stored)?))).map(|row| rows.push(row));
        if read.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    read.map(|()| rows)
}

fn decode<T: DeserializeOwned>(key: &[u8], stored: &[u8]) -> Result<T, ReadFailed> {
    codec::decode(ROW_VERSION, stored, stored.len()).map(|(row, _)| row).map_err(|error| match error {
        codec::FrameError::Version { .. } => {
            ReadFailed::Rejected(format!("row {}: {error}", key.escape_ascii()))
        }
        error => unreadable(key, error),
    })
}

fn unreadable(key: &[u8], why: impl Display) -> ReadFailed {
    ReadFailed::Damaged(format!("row {}: {why}", key.escape_ascii()))
}
