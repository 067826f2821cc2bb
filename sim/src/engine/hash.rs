//! The hash of a trace.

/// A rolling 128-bit hash that distinguishes two runs. It is not cryptographic.
#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
#[display("{_0:016x}{_1:016x}")]
pub struct Hash128(u64, u64);

impl Default for Hash128 {
    fn default() -> Self {
        Self(0x243f_6a88_85a3_08d3, 0x1319_8a2e_0370_7344)
    }
}

impl Hash128 {
    #[inline]
    pub fn mix(&mut self, word: u64) {
        let product = u128::from(self.0 ^ word) * 0x9e37_79b9_7f4a_7c15_u128;
        self.0 = (product >> 64) as u64 ^ self.1;
        self.1 = (product as u64).rotate_left(23).wrapping_add(word);
    }

    pub fn mix_hash(&mut self, other: Self) {
        self.mix(other.0);
        self.mix(other.1);
    }

    pub fn mix_bytes(&mut self, bytes: &[u8]) {
        self.mix(bytes.len() as u64);
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.mix(u64::from_le_bytes(word));
        }
    }
}

impl std::hash::Hasher for Hash128 {
    fn write(&mut self, bytes: &[u8]) {
        self.mix_bytes(bytes);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
