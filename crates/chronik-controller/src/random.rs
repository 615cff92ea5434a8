//! The source of randomness that the caller passes to the controller.

use chronik_types::Uuid;

/// A source of random numbers: the system's entropy, or a simulation's seed.
pub trait Random {
    /// 64 random bits.
    fn next_u64(&mut self) -> u64;

    /// Returns a random number in `0..bound`. `bound` must be at least 1.
    fn below(&mut self, bound: usize) -> usize {
        let bound = u64::try_from(bound.max(1)).unwrap_or(u64::MAX);
        usize::try_from(self.next_u64() % bound).unwrap_or(0)
    }

    /// A random uuid whose text does not start with a dash.
    fn uuid(&mut self) -> Uuid {
        loop {
            let mut bytes = [0; 16];
            bytes[..8].copy_from_slice(&self.next_u64().to_le_bytes());
            bytes[8..].copy_from_slice(&self.next_u64().to_le_bytes());
            let uuid = Uuid::from_random(bytes);
            if !uuid.starts_with_dash() {
                return uuid;
            }
        }
    }
}
