//! The limiter of a store's linear memories, GC heaps and tables.
//!
//! The engine grows a GC heap like a linear memory. Tables count because a component may consist of thousands of
//! modules with tables of their own.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use wasmtime::{ResourceLimiter, ResourceLimiterAsync, Result};

use super::ledger::Growth;
use super::{MemoryAccount, MemoryBudget};

/// Maximum number of elements of any table, as in browsers. It also applies to a container without a memory limit.
pub const MAX_TABLE_ELEMENTS: usize = 10_000_000;

/// Bytes of a table element, which is a pointer.
const ELEMENT_BYTES: usize = size_of::<usize>();

/// Limits one store to a [`MemoryBudget`]; releases its memory when dropped.
///
/// As a [`ResourceLimiter`] it reserves memory. As a [`ResourceLimiterAsync`] it uses its account, if it has one.
#[derive(Debug)]
pub struct StoreLimiter {
    pub(crate) budget: Arc<MemoryBudget>,
    account: Option<Arc<MemoryAccount>>,
    /// Bytes of the store's memories and tables.
    size: usize,
    /// The same when the instance was saved.
    saved_size: usize,
    /// Maximum of `size`.
    limit: usize,
    refused: bool,
}

impl StoreLimiter {
    pub(crate) fn new(budget: &Arc<MemoryBudget>) -> Self {
        budget.instances.fetch_add(1, Ordering::Relaxed);
        budget.instances_created.fetch_add(1, Ordering::Relaxed);
        Self { budget: Arc::clone(budget), account: None, size: 0, saved_size: 0, limit: usize::MAX, refused: false }
    }

    /// Returns this limiter, and leaves an empty one in its place.
    pub(crate) fn take(&mut self) -> Self {
        self.budget.instances.fetch_add(1, Ordering::Relaxed);
        let (budget, account, size) = (Arc::clone(&self.budget), self.account.take(), std::mem::take(&mut self.size));
        Self { budget, account, size, ..*self }
    }

    /// Records the size to which the instance will be rewound.
    pub fn save(&mut self) {
        self.saved_size = self.size;
    }

    /// Forgets the growth of an instance that has been rewound, and has kept `resident` bytes of its memories.
    pub fn restore(&mut self, resident: usize) {
        match &self.account {
            Some(account) => account.rewind(self.saved_size, resident),
            None => self.budget.release(self.size - self.saved_size),
        }
        (self.size, self.refused) = (self.saved_size, false);
    }

    /// Limits this store to `bytes`, whatever the budget has left.
    pub(crate) fn limited_to(mut self, bytes: Option<usize>) -> Self {
        self.limit = bytes.unwrap_or(usize::MAX);
        self
    }

    /// Charges this store's memory to an account, in whose turns it must run.
    pub(crate) fn charge_to(&mut self, account: &Arc<MemoryAccount>) {
        self.account = Some(Arc::clone(account));
    }

    /// Whether a request for memory exceeded the limit.
    pub fn refused(&self) -> bool {
        self.refused
    }

    /// Like [`StoreLimiter::refused`], and forgets the refusal.
    pub fn take_refused(&mut self) -> bool {
        std::mem::take(&mut self.refused)
    }

    fn reserve(&mut self, growth: Growth) -> bool {
        let is_granted = self.allows(growth) && self.budget.reserve(growth.bytes());
        self.record(growth, is_granted)
    }

    async fn grow(&mut self, growth: Growth) -> bool {
        let Some(account) = &self.account else { return self.reserve(growth) };
        let is_granted = self.allows(growth) && account.grow(growth).await;
        self.record(growth, is_granted)
    }

    fn allows(&self, growth: Growth) -> bool {
        self.size.saturating_add(growth.bytes()) <= self.limit
    }

    fn record(&mut self, growth: Growth, is_granted: bool) -> bool {
        self.size += if is_granted { growth.bytes() } else { 0 };
        self.refused |= !is_granted;
        is_granted
    }
}

impl Drop for StoreLimiter {
    fn drop(&mut self) {
        if self.account.is_none() {
            self.budget.release(self.size);
        }
        self.budget.instances.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns `None` beyond the memory's own maximum. A guest that reaches that has not exceeded the limit.
fn memory_growth(current: usize, desired: usize, maximum: Option<usize>) -> Option<Growth> {
    let growth = if current == 0 { Growth::Initial(desired) } else { Growth::Later(desired.saturating_sub(current)) };
    maximum.is_none_or(|maximum| desired <= maximum).then_some(growth)
}

fn table_growth(current: usize, desired: usize, maximum: Option<usize>) -> Option<Growth> {
    let is_possible = desired <= MAX_TABLE_ELEMENTS && maximum.is_none_or(|maximum| desired <= maximum);
    is_possible.then(|| Growth::Later(desired.saturating_sub(current) * ELEMENT_BYTES))
}

impl ResourceLimiter for StoreLimiter {
    fn memory_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        Ok(memory_growth(current, desired, maximum).is_some_and(|growth| self.reserve(growth)))
    }

    fn table_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        Ok(table_growth(current, desired, maximum).is_some_and(|growth| self.reserve(growth)))
    }
}

#[async_trait::async_trait]
impl ResourceLimiterAsync for StoreLimiter {
    async fn memory_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        let Some(growth) = memory_growth(current, desired, maximum) else { return Ok(false) };
        Ok(self.grow(growth).await)
    }

    async fn table_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> Result<bool> {
        let Some(growth) = table_growth(current, desired, maximum) else { return Ok(false) };
        Ok(self.grow(growth).await)
    }
}

#[cfg(test)]
mod tests {
    use wasmtime::ResourceLimiter;

    use super::{MAX_TABLE_ELEMENTS, MemoryBudget, StoreLimiter};

    #[test]
    fn memories_and_tables_share_one_budget() {
        let budget = MemoryBudget::new(Some(1 << 20));
        let mut limiter = StoreLimiter::new(&budget);
        let mut grow_table = |elements| limiter.table_growing(0, elements, None).unwrap();
        assert!(grow_table(65_536) && grow_table(65_536), "two tables of 512 KiB use up the budget");
        assert!(!grow_table(1));
        assert!(!limiter.memory_growing(0, 1, None).unwrap() && limiter.refused());
        drop(limiter);
        let mut limiter = StoreLimiter::new(&budget);
        assert_eq!(budget.instances(), (1, 2));
        assert!(limiter.memory_growing(0, 1 << 20, None).unwrap(), "a dropped limiter releases its memory");
        assert!(!limiter.table_growing(0, 1, None).unwrap());
    }

    #[test]
    fn requests_beyond_fixed_limits_leave_the_budget_unchanged() {
        let mut limiter = StoreLimiter::new(&MemoryBudget::new(Some(1 << 20)));
        assert!(!limiter.memory_growing(0, 2, Some(1)).unwrap());
        assert!(!limiter.table_growing(0, MAX_TABLE_ELEMENTS + 1, None).unwrap());
        assert!(!limiter.refused() && limiter.size == 0);
    }
}
