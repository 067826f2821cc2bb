//! Sends a message in slices. The next slice is read when the transport asks for it, so a response of any size
//! needs little memory, however slowly it is read.

use super::{EVENTS_BYTES, Format, Message, Part};
use crate::{
    api::http::response_body::{PIECE_BYTES, ResponseBody},
    api_error::ApiError,
    backend::Backend,
    limits::{
        UNCOUNTED_BYTES,
        permit::WithPermit,
        pool::{Pool, Reservation},
        spawned,
    },
    runtime::now,
    service::{Call, INLINE_BYTES, SLICE_BYTES, Service, first_bulk_slice},
};
use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use quorate_core::knob;
use quorate_core::{
    command::RequestError, kv::mvcc::Meter, machine::View, storage::StateReader, watch::WatchEvent,
};
use std::{collections::VecDeque, time::Duration};

/// A slice takes 1/N of the free memory, where N is this number. So many readers get small slices.
const SLICE_PART: usize = 64;
const SLICE_BYTES_MIN: usize = 32 << 10;
/// On a busy machine, a slice waits for threads much longer than it works. With slices of the usual size, a list in
/// pages could last until its revision is compacted. So a slice is larger if the step before it took this long.
pub(crate) const SLOW_SLICE: Duration = Duration::from_millis(10);
pub(crate) const LARGE_SLICE_FACTOR: usize = 8;

/// The pieces of a message for the transport. Each holds the permit for its memory.
pub(crate) type Pieces = BoxStream<'static, Result<Bytes, ApiError>>;

/// A message for the transport.
pub(crate) enum Body {
    Whole(Bytes),
    Pieces(Pieces),
}

/// The unsent rest of a message.
pub(super) struct Slices {
    parts: VecDeque<Part>,
    /// Its tail is the slice that is being made.
    encoder: Message,
    bytes: u64,
    /// Whether the last slice took [`SLOW_SLICE`], or the call before its first slice.
    was_slow: bool,
    /// Memory for the order of the first part.
    sorting: Option<Reservation>,
}

impl Message {
    /// Calls `call` only for a message with slices. If possible, a large slice is one piece: the transport takes only
    /// a few pieces at once, and the next ones wait for all other tasks of the worker.
    pub fn into_body<B: Backend>(self, service: &Service<B>, call: impl FnOnce() -> Call) -> Body {
        if self.parts.is_empty() {
            return Body::Whole(self.tail.into());
        }
        let Self { format, is_whole, largest_bytes, .. } = self;
        let is_held = |part: &Part| matches!(part, Part::Encoded(_) | Part::Events(..));
        if format == Format::Protobuf && self.parts.iter().all(is_held) {
            let mut slices = Slices::of(self);
            return Body::Pieces(
                stream::iter(std::iter::from_fn(move || slices.next_held().map(Ok))).boxed(),
            );
        }
        let pieces = move |WithPermit::<Bytes> { response, permit }| {
            // The transport of gRPC sends a piece without a copy of it.
            let is_large = format == Format::Protobuf
                && response.len() as u64 > knob!(SLICE_BYTES, 2 << 10) + largest_bytes;
            let piece_bytes = if is_whole || is_large { usize::MAX } else { PIECE_BYTES };
            let mut slice = ResponseBody::new(response, permit);
            stream::iter(std::iter::from_fn(move || slice.next_piece(piece_bytes).map(Ok)))
        };
        Body::Pieces(
            self.into_slices(service, call(), knob!(SLICE_BYTES, 2 << 10))
                .map_ok(pieces)
                .try_flatten()
                .boxed(),
        )
    }

    /// Each slice ends after the key-value that reaches `usual_bytes`, or earlier. On a busy machine, that size is
    /// multiplied by [`LARGE_SLICE_FACTOR`].
    pub fn into_slices<B: Backend>(
        self,
        service: &Service<B>,
        call: Call,
        usual_bytes: u64,
    ) -> BoxStream<'static, Result<WithPermit<Bytes>, ApiError>> {
        let slices = Slices { was_slow: now() - call.begun >= SLOW_SLICE, ..Slices::of(self) };
        let service = service.clone();
        let next = move |rest: Slices| {
            let next = (!rest.parts.is_empty())
                .then(|| spawned(rest.next(service.clone(), call.clone(), usual_bytes as usize).boxed()));
            futures::future::OptionFuture::from(next).map(Option::transpose)
        };
        stream::try_unfold(slices, next).boxed()
    }

    /// Encodes events until they have `bytes`, but at least one. Returns their number.
    fn some_events(&mut self, events: &[WatchEvent], bytes: usize) -> usize {
        let end = self.bytes().saturating_add(bytes as u64);
        let last = events.iter().position(|event| {
            self.event(event);
            self.bytes() >= end
        });
        last.map_or(events.len(), |last| last + 1)
    }

    fn take_parts(&mut self) -> VecDeque<Part> {
        let mut parts = std::mem::take(&mut self.parts);
        parts.push_back(Part::Encoded(std::mem::take(&mut self.tail)));
        parts.retain(|part| !matches!(part, Part::Encoded(encoded) if encoded.is_empty()));
        self.parts_bytes = 0;
        parts
    }
}

impl Slices {
    pub(super) fn of(mut encoder: Message) -> Self {
        Self { bytes: encoder.bytes(), parts: encoder.take_parts(), encoder, was_slow: false, sorting: None }
    }

    /// The next piece of events that the hub has counted already. It copies no large key-value, so it needs no permit.
    pub(super) fn next_held(&mut self) -> Option<Bytes> {
        self.encoder.shares = true;
        loop {
            match self.parts.pop_front()? {
                Part::Encoded(encoded) => return Some(encoded.into()),
                Part::Shared(shared) if shared.len() <= PIECE_BYTES => return Some(shared),
                Part::Shared(mut shared) => {
                    self.parts.push_front(Part::Shared(shared.split_off(PIECE_BYTES)));
                    return Some(shared);
                }
                Part::Events(events, mut sent) => {
                    sent += self.encoder.some_events(&events[sent..], knob!(EVENTS_BYTES, 250));
                    let mut next = self.encoder.take_parts();
                    next.extend((sent < events.len()).then_some(Part::Events(events, sent)));
                    next.append(&mut self.parts);
                    self.parts = next;
                }
                Part::KeyValues(..) | Part::UnreadEvents(_) => unreachable!("these need a permit"),
            }
        }
    }

    async fn next<B: Backend>(
        mut self,
        service: Service<B>,
        call: Call,
        usual_bytes: usize,
    ) -> Result<(WithPermit<Bytes>, Self), ApiError> {
        let limits = service.server.limits();
        let connection = call.connection.as_ref();
        if let Some(bytes) = self.missing_sort_bytes() {
            self.sorting = Some(limits.claim(Pool::Results, connection).wait_for(bytes).await);
        }
        let room = limits.claim(Pool::Responses, connection).room();
        // Other long work must not wait longer for its turn.
        let is_large = self.was_slow && limits.has_idle_turns();
        let bytes_max = usual_bytes * if is_large { LARGE_SLICE_FACTOR } else { 1 };
        let bytes = (room / SLICE_PART).clamp(SLICE_BYTES_MIN.min(bytes_max), bytes_max);
        let whole_bytes = self.bytes;
        let bytes = bytes.min(limits.options.slice_bytes_max);
        let bytes = if self.encoder.is_whole { usize::MAX / 2 } else { bytes };
        let most = whole_bytes.min(bytes as u64 + self.encoder.largest_bytes) as usize;
        let mut reserved = limits.reserve_response(connection, most, whole_bytes).await;
        let slice_begun = now();
        let backend = service.backend.clone();
        let mut work = Box::pin(async move {
            self.encoder.tail.reserve_exact(most);
            let mut slice = self.read(&backend.current(), bytes).await?;
            // To shrink may copy the slice.
            if slice.capacity() > slice.len() + SLICE_BYTES_MIN {
                slice.shrink_to_fit();
            }
            reserved.resize(slice.capacity());
            Ok::<_, RequestError>((slice, reserved, self))
        });
        let (slice, reserved, mut rest) =
            match (whole_bytes <= knob!(INLINE_BYTES, 300)).then(|| (&mut work).now_or_never()) {
                Some(Some(done)) => done?,
                _ => call.in_turns(&service.server, first_bulk_slice(whole_bytes), work).await??,
            };
        rest.was_slow = now() - slice_begun >= SLOW_SLICE;
        let permit = limits.permit(reserved);
        Ok((WithPermit { response: permit.attach(slice.into()), permit }, rest))
    }

    fn missing_sort_bytes(&self) -> Option<usize> {
        let Some(Part::KeyValues(_, unread)) = self.parts.front() else { return None };
        Some(unread.sort_bytes() as usize)
            .filter(|bytes| *bytes > knob!(UNCOUNTED_BYTES, 100) && self.sorting.is_none())
    }

    /// The next slice, with about this many bytes.
    async fn read(&mut self, view: &View<impl StateReader>, bytes: usize) -> Result<Vec<u8>, RequestError> {
        let mut meter = Meter::new(knob!(SLICE_BYTES, 2 << 10), 0);
        while self.missing_sort_bytes().is_none() {
            let encoder = &mut self.encoder;
            let room = bytes.saturating_sub(encoder.tail.len());
            // The JSON of a small key-value is several times as long as its protobuf.
            let wanted = room.div_ceil(if encoder.format == Format::Json { 4 } else { 1 }) as u64;
            let is_done = match self.parts.front_mut() {
                Some(Part::Encoded(encoded))
                    if encoder.tail.len() < bytes + encoder.largest_bytes as usize =>
                {
                    encoder.tail.extend_from_slice(encoded);
                    // A list or a field has begun.
                    encoder.is_first = true;
                    true
                }
                Some(Part::KeyValues(field, unread)) if room > 0 => {
                    let kvs = view.read_chunk(unread, wanted, &mut meter).await?;
                    kvs.iter().for_each(|kv| encoder.key_value(*field, kv));
                    unread.bytes() == 0
                }
                Some(Part::UnreadEvents(unread)) if room > 0 => {
                    let events =
                        view.read_events(unread, wanted.min(knob!(SLICE_BYTES, 2 << 10)), &mut meter).await?;
                    events.iter().for_each(|event| encoder.event(event));
                    unread.bytes() == 0
                }
                Some(Part::Events(events, sent)) if room > 0 => {
                    *sent += encoder.some_events(&events[*sent..], room);
                    *sent == events.len()
                }
                _ => break,
            };
            if is_done && matches!(self.parts.pop_front(), Some(Part::KeyValues(..))) {
                self.sorting = None;
            }
        }
        Ok(std::mem::take(&mut self.encoder.tail))
    }
}
