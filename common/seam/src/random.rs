//! Randomness.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng, TryRng};

/// A source of random numbers. Clones share it.
#[derive(Clone, Debug)]
pub struct Random(Source);

#[derive(Clone, Debug)]
enum Source {
    /// The thread's cryptographic generator, seeded by the kernel.
    Real,
    Seeded(Arc<Mutex<StdRng>>),
}

impl Random {
    /// Unpredictable numbers.
    #[must_use]
    pub fn real() -> Self {
        Self(Source::Real)
    }

    /// A reproducible sequence of numbers, determined by the seed.
    #[must_use]
    pub fn seeded(seed: u64) -> Self {
        Self(Source::Seeded(Arc::new(Mutex::new(StdRng::seed_from_u64(seed)))))
    }

    /// Fills the slice with random bytes.
    #[allow(clippy::disallowed_methods, reason = "this is the one place where the system is asked for randomness")]
    pub fn fill(&self, bytes: &mut [u8]) {
        match &self.0 {
            Source::Real => rand::rng().fill_bytes(bytes),
            Source::Seeded(generator) => generator.lock().fill_bytes(bytes),
        }
    }

    /// A random number.
    #[must_use]
    pub fn u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    /// A random number.
    #[must_use]
    pub fn u128(&self) -> u128 {
        let mut bytes = [0; 16];
        self.fill(&mut bytes);
        u128::from_le_bytes(bytes)
    }

    /// A random number below `bound`; 0 if the bound is 0. The bias of the remainder is below 2^-32 for bounds that
    /// fit 32 bits.
    #[must_use]
    pub fn below(&self, bound: u64) -> u64 {
        self.u64().checked_rem(bound).unwrap_or(0)
    }

    /// A random duration between two bounds, to the microsecond.
    #[must_use]
    pub fn between(&self, min: Duration, max: Duration) -> Duration {
        let span = max.saturating_sub(min).as_micros();
        min + Duration::from_micros(self.below(u64::try_from(span).unwrap_or(u64::MAX).saturating_add(1)))
    }

    /// A version 4 UUID.
    #[must_use]
    pub fn uuid(&self) -> uuid::Uuid {
        uuid::Builder::from_random_bytes(self.u128().to_be_bytes()).into_uuid()
    }
}

/// For libraries that need a generator of the `rand` crate.
impl TryRng for Random {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        let mut bytes = [0; 4];
        Self::fill(self, &mut bytes);
        Ok(u32::from_le_bytes(bytes))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        Self::fill(self, bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_seeds_give_equal_numbers() {
        let numbers = |seed| {
            let random = Random::seeded(seed);
            (random.u64(), random.u128(), random.uuid())
        };
        assert_eq!(numbers(1), numbers(1));
        assert_ne!(numbers(1), numbers(2));
        assert_eq!(Random::real().uuid().get_version_num(), 4);
        assert_ne!(Random::real().u128(), Random::real().u128());
    }
}
