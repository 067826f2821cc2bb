//! Rows stay in memory while the disk has no room for them, also if the WAL takes room between two measurements.

use crate::properties::parts::{entry, put, sole_voter};
use proptest::{collection::vec, prelude::*};
use quorate_core::member::{MemberSettings, StateEffect, StateInput, StoreWork, ToStateHalf};
use quorate_core::types::{LogIndex, Now, WriteNumber};

/// A row may be in the journal and in a table at once.
const COPIES: u64 = 2;

proptest! {
    #[test]
    fn rows_leave_room_for_a_new_segment(
        room_bytes in 1..8_000_u64,
        segment_bytes in 0..8_000_u64,
        values in vec(vec(any::<u8>(), 0..500), 1..20),
    ) {
        let (_, mut state) = sole_voter();
        let mut now = Now::default();
        let mut written_after = |message| {
            let mut effects = Vec::new();
            for input in [StateInput::Log(message), StateInput::Wake] {
                now.monotonic = now.monotonic + MemberSettings::default().batch.persist_delay;
                state.step(now, input, &mut effects);
                state.flush(now, &mut effects);
            }
            let bytes = |effect| match effect {
                StateEffect::Store(StoreWork::Persist { batch, .. }) => batch.bytes as u64,
                _ => 0,
            };
            effects.into_iter().map(bytes).sum::<u64>()
        };
        written_after(ToStateHalf::RowRoom(room_bytes));
        written_after(ToStateHalf::RowRoomTaken(segment_bytes));
        written_after(ToStateHalf::Durable { log: LogIndex(values.len() as u64), write: WriteNumber(1) });
        let value_bytes = values.iter().map(|value| value.len() as u64).sum::<u64>();
        let mut written = 0;
        for (index, value) in (1..).zip(values) {
            let entries = [entry(LogIndex(index), &put(0, value))].into();
            written += written_after(ToStateHalf::Apply { entries, replies: Vec::new() });
        }
        prop_assert!(COPIES * written <= room_bytes.saturating_sub(segment_bytes));
        written += written_after(ToStateHalf::RowRoom(u64::MAX));
        prop_assert!(written > value_bytes, "rows stay in memory although there is room");
    }
}
