//! Collecting into B-trees without a sort.

/// An alternative to [`Iterator::collect`] for `BTreeMap`, `BTreeSet` and JSON objects.
///
/// Their `FromIterator` sorts the items first, and the compiler emits another copy of the sort, about 5 kB, for each
/// call in the source.
pub trait CollectBTree: Iterator + Sized {
    /// Inserts the items one by one. Of entries with the same key, the last value remains, as with `collect`.
    // The bound `FromIterator` only lets the compiler infer the type of the items, which `Extend` leaves ambiguous.
    fn collect_btree<C: Default + Extend<Self::Item> + FromIterator<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> CollectBTree for I {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_result_is_that_of_collect() {
        let entries = [("b", 1), ("a", 2), ("b", 3)];
        assert_eq!(entries.into_iter().collect_btree::<BTreeMap<_, _>>(), BTreeMap::from_iter(entries));
    }
}
