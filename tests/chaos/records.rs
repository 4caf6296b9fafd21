//! The check that every read of an application returns all acknowledged records or an error.

use std::collections::BTreeSet;

/// The model of one application's data.
#[derive(Default)]
pub(crate) struct Records {
    last: u64,
    /// The records that were acknowledged since the last accepted loss.
    pub(crate) acknowledged: BTreeSet<u64>,
    pub(crate) counts: Counts,
    pub(crate) violations: Vec<String>,
}

/// Numbers of requests by their results, and of accepted losses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) acknowledged_writes: usize,
    pub(crate) failed_writes: usize,
    /// Successful reads that had to return at least one record.
    pub(crate) checked_reads: usize,
    pub(crate) failed_reads: usize,
    pub(crate) accepted_losses: usize,
}

impl Records {
    /// Returns a record that was never sent before.
    pub(crate) fn allocate(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    pub(crate) fn acknowledge(&mut self, record: u64) {
        self.acknowledged.insert(record);
        self.counts.acknowledged_writes += 1;
    }

    /// Checks a successful read. `expected` has the records that were acknowledged when it began.
    pub(crate) fn check_read(&mut self, expected: &BTreeSet<u64>, found: &BTreeSet<u64>) {
        // A loss can have been accepted during the read.
        let required = expected & &self.acknowledged;
        self.counts.checked_reads += usize::from(!required.is_empty());

        let missing = &required - found;
        if let Some(first) = missing.first() {
            self.violations.push(format!("a read lacks {} of {} records, from {first}", missing.len(), required.len()));
        }
    }

    pub(crate) fn accept_loss(&mut self) {
        self.acknowledged.clear();
        self.counts.accepted_losses += 1;
    }
}

#[test]
fn a_missing_record_is_reported_until_its_loss_is_accepted() {
    let mut records = Records::default();
    (1..=3).for_each(|record| records.acknowledge(record));
    let expected = BTreeSet::from([1, 2]);

    records.check_read(&expected, &[1, 2, 4].into());
    records.check_read(&expected, &[1].into());
    records.check_read(&expected, &BTreeSet::new());
    records.accept_loss();
    records.check_read(&expected, &BTreeSet::new());

    assert_eq!(records.violations, ["a read lacks 1 of 2 records, from 2", "a read lacks 2 of 2 records, from 1"]);
    assert_eq!(records.counts.checked_reads, 3);
}
