//! The records in the files of changes and samples. The order of all fields and variants is on disk.

use anyhow::{Result, anyhow};
use bytes::Bytes;
use quorate_config::bucket_limits::BODY_BYTES_MAX;
use quorate_core::{
    storage::codec::{self, FRAME_HEADER, FrameError},
    types::{ClusterId, LeaseId, Revision, WallMs},
    wal::Cipher as _,
};
use quorate_etcd::{Base, Confirmation, Sample};
use quorate_node::storage::encryption::FileKey;
use serde::{Deserialize, de::DeserializeOwned};
use std::{
    fs::File,
    io::{self, BufReader, Read as _},
    path::{Path, PathBuf},
};

/// The versions in the frames of the two formats.
const FIRST: u8 = 1;
const SECOND: u8 = 3;

/// A record of the first format, to which those of the second one are converted.
#[derive(Debug, Deserialize)]
pub enum Record {
    Changes {
        revision: Revision,
        time: WallMs,
        rows: Vec<(Bytes, Bytes)>,
    },
    /// The TTL is 0 if the lease had ended before the backup asked for it.
    Lease {
        lease: LeaseId,
        ttl_s: i64,
    },
    /// All changes up to this time come before this record.
    Current(WallMs),
    #[serde(skip)]
    Sample(Sample),
}

/// On disk, one more byte follows each record.
#[derive(Deserialize)]
enum Second {
    Changes(Revision, WallMs, Vec<(Bytes, Bytes)>),
    Current(Confirmation),
    Sample((ClusterId, Base), Vec<(LeaseId, Option<i64>)>, Vec<(Bytes, Option<Bytes>)>),
    Sealed(Bytes),
}

/// The records of a file. An incomplete last record is the rest of a crash, and no error.
#[derive(Debug)]
pub struct Records {
    file: io::Result<BufReader<File>>,
    path: PathBuf,
    key: FileKey,
    offset: u64,
}

impl Records {
    pub fn open(path: &Path, key: FileKey) -> Self {
        Self { file: File::open(path).map(BufReader::new), path: path.into(), key, offset: 0 }
    }

    fn read(&mut self) -> Result<Option<Record>> {
        let file = self.file.as_mut().map_err(|error| anyhow!("{error}"))?;
        let mut frame = Vec::new();
        file.take(FRAME_HEADER as u64).read_to_end(&mut frame)?;
        if let Err(FrameError::Short { needed }) = codec::split(&frame, BODY_BYTES_MAX) {
            file.take((needed - frame.len()) as u64).read_to_end(&mut frame)?;
        }
        let version = match codec::split(&frame, BODY_BYTES_MAX) {
            Ok((version, ..)) => version,
            Err(error) => {
                // After a power failure, zeros may follow the part that was written.
                file.take(BODY_BYTES_MAX as u64).read_to_end(&mut frame)?;
                frame.truncate(frame.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
                return if is_cut(&frame) { Ok(None) } else { Err(error.into()) };
            }
        };
        // An encrypted record is valid only in its file and at its offset.
        let place =
            [self.path.file_name().unwrap_or_default().as_encoded_bytes(), &self.offset.to_le_bytes()]
                .concat();
        let length = frame.len() as u64;
        let record = match (version, &self.key) {
            (FIRST, None) => decode(FIRST, &frame)?,
            (_, None) => convert(decode(SECOND, &frame)?)?,
            (_, Some(key)) => {
                let (Second::Sealed(sealed), _): (_, u8) = decode(SECOND, &frame)? else {
                    return Err(anyhow!("the record is not encrypted"));
                };
                let plain =
                    key.open(&place, &sealed).ok_or_else(|| anyhow!("the record cannot be decrypted"))?;
                convert(decode(SECOND, &plain)?)?
            }
        };
        self.offset += length;
        Ok(Some(record))
    }
}

impl Iterator for Records {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read()
            .map_err(|error| anyhow!("{} at offset {}: {error:#}", self.path.display(), self.offset))
            .transpose()
    }
}

fn decode<T: DeserializeOwned>(version: u8, frame: &[u8]) -> Result<T, FrameError> {
    codec::decode(version, frame, BODY_BYTES_MAX).map(|(record, _)| record)
}

fn convert((record, _): (Second, u8)) -> Result<Record> {
    Ok(match record {
        Second::Changes(revision, time, rows) => Record::Changes { revision, time, rows },
        Second::Current(confirmation) => Record::Current(confirmation.time),
        // Each sample continues the previous one or the snapshot, so none has the whole content.
        Second::Sample((_, result), leases, v2_rows) => {
            Record::Sample(Sample { result, previous: result.time, users: None, leases, v2_rows })
        }
        Second::Sealed(_) => {
            return Err(anyhow!("the record is encrypted, but the file data-key is missing"));
        }
    })
}

/// Whether bytes are the beginning of a record. One with a damaged length seems too short, too, but has a whole body.
fn is_cut(bytes: &[u8]) -> bool {
    let Some((header, body)) = bytes.split_first_chunk::<FRAME_HEADER>() else { return true };
    let error = match header[FRAME_HEADER - 1] {
        FIRST => postcard::from_bytes::<Record>(body).err(),
        _ => postcard::from_bytes::<(Second, u8)>(body).err(),
    };
    matches!(codec::split(bytes, BODY_BYTES_MAX), Err(FrameError::Short { .. }))
        && error == Some(postcard::Error::DeserializeUnexpectedEnd)
}
