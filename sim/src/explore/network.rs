//! The network of an exploration is the set of all messages that were ever sent. Each of them may arrive at
//! any later time, any number of times, or never. This covers loss, duplication and every order.

use quorate_core::consensus::Envelope;

/// The number of different messages in one exploration.
pub const MESSAGES_MAX: usize = 1_024;

/// The number of a message in [`Messages`].
pub type MessageId = u16;

/// Numbers all different messages.
#[derive(Debug, Default)]
pub struct Messages(Vec<Envelope>);

impl Messages {
    /// `None` if there are too many messages.
    pub fn id(&mut self, envelope: Envelope) -> Option<MessageId> {
        let position = self.0.iter().position(|known| *known == envelope).unwrap_or_else(|| {
            self.0.push(envelope);
            self.0.len() - 1
        });
        (position < MESSAGES_MAX).then_some(position as MessageId)
    }

    pub fn get(&self, id: MessageId) -> &Envelope {
        &self.0[usize::from(id)]
    }

    /// Members are counted from 0.
    pub fn receiver(&self, id: MessageId) -> usize {
        self.get(id).to.0 as usize - 1
    }
}

/// A set of messages, with one bit for each.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Network([u64; MESSAGES_MAX / 64]);

impl Network {
    pub fn insert(&mut self, id: MessageId) {
        self.0[usize::from(id / 64)] |= 1 << (id % 64);
    }

    pub fn with(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] | other.0[word]))
    }

    pub fn without(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & !other.0[word]))
    }

    pub fn includes(self, other: Self) -> bool {
        self.with(other) == self
    }

    pub fn ids(self) -> impl Iterator<Item = MessageId> {
        (0..).zip(self.0).flat_map(|(word, bits): (MessageId, u64)| {
            let rests = std::iter::successors(Some(bits), |rest| Some(rest & rest.wrapping_sub(1)));
            rests
                .take_while(|rest| *rest != 0)
                .map(move |rest| word * 64 + rest.trailing_zeros() as MessageId)
        })
    }
}
