//! Recently applied requests, so that a retry is applied only once.

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use api::meta::Revision;
use hashbrown::HashTable;

use crate::command::RequestId;

/// Applied requests, oldest first. Limited in number, and to those whose outcome the history still has.
#[derive(Clone, Debug)]
pub(crate) struct AppliedRequests {
    order: VecDeque<(RequestId, Revision)>,
    /// Numbers of the requests, by the hash of their ids. The nodes of a tree would lie scattered among the objects of a busy
    /// minute, and keep their memory from being given back.
    numbers: HashTable<u64>,
    max: u64,
    /// Number of requests ever removed, which is also the number of the oldest one in `order`. The checkpoint uses
    /// these numbers as keys.
    forgotten: u64,
}

impl AppliedRequests {
    pub(crate) fn new(max: u64, forgotten: u64) -> Self {
        Self { order: VecDeque::new(), numbers: HashTable::new(), max, forgotten }
    }

    /// The revision at which the request was applied, if it was.
    pub(crate) fn find(&self, request: RequestId) -> Option<Revision> {
        let entry = |number: &u64| entry(&self.order, number - self.forgotten);
        self.numbers.find(hash(request), |number| entry(number).0 == request).map(|number| entry(number).1)
    }

    /// Adds a request, and removes the oldest ones beyond the limit.
    pub(crate) fn push(&mut self, request: RequestId, revision: Revision) {
        let number = self.next();
        self.order.push_back((request, revision));
        self.numbers.insert_unique(hash(request), number, |number| hash(entry(&self.order, number - self.forgotten).0));
        while self.order.len() as u64 > self.max {
            self.forget_oldest();
        }
    }

    /// Removes requests whose outcome is no longer in the history.
    pub(crate) fn forget_up_to(&mut self, floor: Revision) {
        while self.order.front().is_some_and(|(_, revision)| *revision <= floor) {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some((request, _)) = self.order.pop_front() {
            if let Ok(found) = self.numbers.find_entry(hash(request), |number| *number == self.forgotten) {
                found.remove();
            }
            self.forgotten += 1;
        }
    }

    /// Maximum number of requests.
    pub(crate) fn max(&self) -> u64 {
        self.max
    }

    /// Number of requests ever removed.
    pub(crate) fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// Number of the next request.
    pub(crate) fn next(&self) -> u64 {
        self.forgotten + self.order.len() as u64
    }

    /// Requests from a number on, oldest first, each with its number.
    pub(crate) fn starting_at(&self, number: u64) -> impl Iterator<Item = (u64, RequestId, Revision)> {
        let skip = usize::try_from(number.saturating_sub(self.forgotten)).unwrap_or(usize::MAX).min(self.order.len());
        let number = self.forgotten + skip as u64;
        (number..).zip(self.order.range(skip..)).map(|(number, (request, revision))| (number, *request, *revision))
    }
}

fn hash(request: RequestId) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(request)
}

#[allow(clippy::cast_possible_truncation, reason = "it is a position in memory")]
fn entry(order: &VecDeque<(RequestId, Revision)>, position: u64) -> (RequestId, Revision) {
    order[position as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_newest_requests_are_found() {
        let mut requests = AppliedRequests::new(100, 7);
        (1..=5_000).for_each(|nth| requests.push(RequestId(nth.into()), Revision(nth)));
        requests.forget_up_to(Revision(4_950));
        for nth in 1..=5_001 {
            assert_eq!(requests.find(RequestId(nth.into())), (4_951..=5_000).contains(&nth).then_some(Revision(nth)));
        }
        assert_eq!((requests.numbers.len(), requests.forgotten(), requests.next()), (50, 4_957, 5_007));
    }
}
