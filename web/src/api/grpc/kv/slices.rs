//! Sends a reply with unread key-values in slices, as protobuf or as JSON. The next slice is read when the
//! transport asks for it, so a response of any size needs little memory, however slowly it is read.

use crate::{
    api::{
        grpc::convert,
        http::response_body::{PIECE_BYTES, ResponseBody},
    },
    api_error::ApiError,
    backend::Backend,
    limits::{
        UNCOUNTED_BYTES,
        permit::WithPermit,
        pool::{Pool, Reservation},
        spawned,
    },
    proto::{etcdserverpb::ResponseHeader, mvccpb::KeyValue},
    runtime::now,
    service::{Call, INLINE_BYTES, SLICE_BYTES, Service, paced_slices},
};
use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use prost::{
    Message as _,
    encoding::{self, WireType},
};
use quorate_core::{
    command::{OpReply, RequestError, TxnReply},
    kv::mvcc::{EncodedKeyValue, Meter, Unread},
};
use std::{
    collections::VecDeque,
    convert::Infallible,
    time::{Duration, Instant},
};

/// A slice takes 1/N of the free memory, where N is this number. So many readers get small slices.
const SLICE_PART: usize = 64;
const SLICE_BYTES_MIN: usize = 32 << 10;
/// On a busy machine, a slice waits for threads much longer than it works. With slices of the usual size, a list in
/// pages could last until its revision is compacted. So a slice is larger if the step before it took this long.
pub(crate) const SLOW_SLICE: Duration = Duration::from_millis(10);
pub(crate) const LARGE_SLICE_FACTOR: usize = 8;
/// The JSON of a key-value that no store has. It marks the place of unread ones.
const PLACEHOLDER: &str = r#"{"version":"-1"}"#;

/// The unsent rest of a response.
#[derive(Default)]
pub(crate) struct Slices {
    parts: VecDeque<Part>,
    /// The size of the whole response: exact for protobuf, and estimated for JSON.
    pub bytes: u64,
    /// The size of the largest key-value.
    largest_bytes: u64,
    /// The time of the first slice, and the bytes of all slices so far.
    begun: Option<Instant>,
    read_bytes: u64,
    /// Whether the last slice took [`SLOW_SLICE`], or the call before its first slice.
    was_slow: bool,
    /// Memory for the order of the first part.
    sorting: Option<Reservation>,
    /// Whether the transport must get the response in one piece.
    is_whole: bool,
    /// Whether the transport sends a piece without a copy of it, as gRPC does.
    is_shared: bool,
}

/// Appends up to about so many bytes of a response to a slice. Returns whether they were the last ones.
type Encoder = dyn FnMut(usize, &mut Vec<u8>) -> Result<bool, RequestError> + Send + Sync;

enum Part {
    Encoded(Bytes),
    Unread(Box<Unread>, Format),
    Encoder(Box<Encoder>),
}

#[derive(Clone, Copy)]
enum Format {
    /// Protobuf fields with this number.
    Fields(u32),
    Json,
}

impl Slices {
    /// A response that is no reply to an op. The other arguments are the fields with their names.
    pub fn of_encoder(encoder: Box<Encoder>, bytes: u64, largest_bytes: u64, is_whole: bool) -> Self {
        Self { parts: [Part::Encoder(encoder)].into(), bytes, largest_bytes, is_whole, ..Self::default() }
    }

    /// A protobuf message is the concatenation of its fields, in any order.
    pub fn protobuf(header: Option<ResponseHeader>, mut reply: OpReply) -> Self {
        let mut slices = Self { is_shared: true, ..Self::default() };
        let (unread, field) = match &mut reply {
            OpReply::Range(reply) => (reply.unread.take(), 2),
            OpReply::Put(reply) => (reply.unread.take(), 2),
            OpReply::DeleteRange(reply) => (reply.unread.take(), 3),
            OpReply::Txn(TxnReply { responses, .. }) => {
                responses.drain(..).for_each(|op| slices.push_op(op));
                (None, 0)
            }
        };
        unread.into_iter().for_each(|unread| slices.push(Part::Unread(unread, Format::Fields(field))));
        slices.push(Part::Encoded(convert::response(header, reply).to_protobuf().into()));
        slices
    }

    /// Adds an element of `TxnResponse.responses`, which is a `ResponseOp` around the response.
    fn push_op(&mut self, op: OpReply) {
        let field_head = |field, bytes| {
            let mut head = Vec::new();
            encoding::encode_key(field, WireType::LengthDelimited, &mut head);
            encoding::encode_varint(bytes, &mut head);
            head
        };
        let field = match op {
            OpReply::Range(_) => 1,
            OpReply::Put(_) => 2,
            OpReply::DeleteRange(_) => 3,
            OpReply::Txn(_) => 4,
        };
        let response = Self::protobuf(convert::inner_header(op.revision()), op);
        let inner = field_head(field, response.bytes);
        self.push(Part::Encoded([field_head(3, inner.len() as u64 + response.bytes), inner].concat().into()));
        response.parts.into_iter().for_each(|part| self.push(part));
    }

    pub fn json(header: Option<ResponseHeader>, mut reply: OpReply) -> Self {
        let placeholder =
            EncodedKeyValue(KeyValue { version: -1, ..KeyValue::default() }.encode_to_vec().into());
        let (mut slices, mut all_unread) = (Self::default(), Vec::new());
        let Ok(()) = reply.fill(&mut |unread| {
            all_unread.push(unread);
            Ok::<_, Infallible>(vec![placeholder.clone()])
        });
        let mut text = Bytes::from(convert::response(header, reply).to_json());
        for unread in all_unread {
            let at = memchr::memmem::find(&text, PLACEHOLDER.as_bytes()).expect("each has a placeholder");
            slices.push(Part::Encoded(text.split_to(at + PLACEHOLDER.len()).slice(..at)));
            slices.push(Part::Unread(unread, Format::Json));
        }
        slices.push(Part::Encoded(text));
        slices
    }

    fn push(&mut self, part: Part) {
        match &part {
            Part::Encoded(bytes) => self.bytes += bytes.len() as u64,
            Part::Encoder(_) => {}
            Part::Unread(unread, format) => {
                // Base64 adds a third.
                let thirds = if matches!(format, Format::Json) { 4 } else { 3 };
                self.bytes += unread.bytes() * thirds / 3;
                self.largest_bytes = self.largest_bytes.max(unread.largest_bytes() * thirds / 3);
            }
        }
        self.parts.push_back(part);
    }

    /// The response in pieces for the transport. If possible, a large slice is one piece: the transport takes
    /// only a few pieces at once, and the next ones wait for all other tasks of the worker.
    pub fn frames<B: Backend>(
        self,
        service: &Service<B>,
        call: &Call,
    ) -> BoxStream<'static, Result<Bytes, ApiError>> {
        let Self { is_whole, is_shared, largest_bytes, .. } = self;
        let pieces = move |WithPermit::<Bytes> { response, permit }| {
            let is_large = response.len() as u64 > SLICE_BYTES + largest_bytes;
            let piece_bytes = if is_whole || is_large && is_shared { usize::MAX } else { PIECE_BYTES };
            let mut slice = ResponseBody::new(response, permit);
            stream::iter(std::iter::from_fn(move || slice.next_piece(piece_bytes).map(Ok)))
        };
        self.stream(service, call, SLICE_BYTES).map_ok(pieces).try_flatten().boxed()
    }

    /// Each slice ends after the key-value that reaches `usual_bytes`, or earlier. On a busy machine, that size is
    /// multiplied by [`LARGE_SLICE_FACTOR`].
    pub fn stream<B: Backend>(
        mut self,
        service: &Service<B>,
        call: &Call,
        usual_bytes: u64,
    ) -> BoxStream<'static, Result<WithPermit<Bytes>, ApiError>> {
        self.was_slow = now() - call.begun >= SLOW_SLICE;
        let (service, call) = (service.clone(), call.clone());
        let next = move |rest: Self| {
            let next = (!rest.parts.is_empty())
                .then(|| spawned(rest.next(service.clone(), call.clone(), usual_bytes as usize).boxed()));
            futures::future::OptionFuture::from(next).map(Option::transpose)
        };
        stream::try_unfold(self, next).boxed()
    }

    async fn next<B: Backend>(
        mut self,
        service: Service<B>,
        mut call: Call,
        usual_bytes: usize,
    ) -> Result<(WithPermit<Bytes>, Self), ApiError> {
        let (limits, connection) = (service.server.limits(), call.connection.as_ref());
        if let Some(bytes) = self.missing_sort_bytes() {
            self.sorting = Some(limits.claim(Pool::Results, connection).wait_for(bytes).await);
        }
        let room = limits.claim(Pool::Responses, connection).room();
        // Other long work must not wait longer for its turn.
        let is_large = self.was_slow && limits.has_idle_turns();
        let bytes_max = usual_bytes * if is_large { LARGE_SLICE_FACTOR } else { 1 };
        let (bytes, whole_bytes) = ((room / SLICE_PART).clamp(SLICE_BYTES_MIN, bytes_max), self.bytes);
        let bytes = bytes.min(limits.options.slice_bytes_max);
        let bytes = if self.is_whole { usize::MAX / 2 } else { bytes };
        let most = whole_bytes.min(bytes as u64 + self.largest_bytes) as usize;
        let mut reserved = limits.reserve_response(connection, most, whole_bytes).await;
        // A read that is too far behind to meet its deadline gains nothing by an end of its pacing.
        let slice_begun = now();
        let begun = *self.begun.get_or_insert(slice_begun);
        let rate = (self.read_bytes + most as u64) as f64 / (now() - begun).as_secs_f64();
        let needed_s = whole_bytes.saturating_sub(self.read_bytes) as f64 / rate / limits.unpaced_speedup();
        call.context
            .deadline
            .take_if(|deadline| deadline.saturating_duration_since(now()).as_secs_f64() < needed_s);
        let backend = service.backend.clone();
        let mut work = Box::pin(async move {
            let mut slice = Vec::with_capacity(most);
            self.read(&backend, bytes, &mut slice).await?;
            // To shrink may copy the slice.
            if slice.capacity() > slice.len() + SLICE_BYTES_MIN {
                slice.shrink_to_fit();
            }
            reserved.resize(slice.capacity());
            self.read_bytes += slice.len() as u64;
            Ok::<_, RequestError>((slice, reserved, self))
        });
        let (slice, reserved, mut rest) =
            match (whole_bytes <= INLINE_BYTES).then(|| (&mut work).now_or_never()) {
                Some(Some(done)) => done?,
                _ => call.in_turns(&service.server, paced_slices(whole_bytes), work).await??,
            };
        rest.was_slow = now() - slice_begun >= SLOW_SLICE;
        let permit = limits.permit(reserved);
        Ok((WithPermit { response: permit.attach(slice.into()), permit }, rest))
    }

    fn missing_sort_bytes(&self) -> Option<usize> {
        let Some(Part::Unread(unread, _)) = self.parts.front() else { return None };
        Some(unread.sort_bytes() as usize).filter(|bytes| *bytes > UNCOUNTED_BYTES && self.sorting.is_none())
    }

    async fn read(
        &mut self,
        backend: &impl Backend,
        bytes: usize,
        slice: &mut Vec<u8>,
    ) -> Result<(), RequestError> {
        let (view, mut meter) = (backend.current(), Meter::new(SLICE_BYTES, 0));
        while self.missing_sort_bytes().is_none() {
            match self.parts.front_mut() {
                Some(Part::Encoded(encoded)) if slice.len() < bytes + self.largest_bytes as usize => {
                    slice.extend_from_slice(encoded);
                }
                Some(Part::Unread(unread, format)) if slice.len() < bytes => {
                    // The JSON of a small key-value is several times as long as its protobuf.
                    let wanted = (bytes - slice.len()) / if matches!(format, Format::Json) { 4 } else { 1 };
                    let kvs = view.read_chunk(unread, wanted as u64, &mut meter).await?;
                    format.append(kvs, unread.bytes() == 0, slice)?;
                    if unread.bytes() > 0 {
                        continue;
                    }
                    self.sorting = None;
                }
                Some(Part::Encoder(encode)) if slice.len() < bytes => {
                    if !encode((bytes - slice.len()).min(SLICE_BYTES as usize), slice)? {
                        continue;
                    }
                }
                _ => break,
            }
            self.parts.pop_front();
        }
        Ok(())
    }
}

impl Format {
    fn append(
        self,
        kvs: Vec<EncodedKeyValue>,
        is_last: bool,
        slice: &mut Vec<u8>,
    ) -> Result<(), RequestError> {
        if let Self::Fields(field) = self {
            for kv in kvs {
                encoding::encode_key(field, WireType::LengthDelimited, slice);
                encoding::encode_varint(kv.0.len() as u64, slice);
                slice.extend_from_slice(&kv.0);
            }
            return Ok(());
        }
        for kv in kvs {
            let kv = KeyValue::decode(kv.0).map_err(|_| RequestError::StorageFailed)?;
            serde_json::to_writer(&mut *slice, &kv).expect("every key-value has a JSON form");
            slice.push(b',');
        }
        slice.truncate(slice.len() - usize::from(is_last));
        Ok(())
    }
}
