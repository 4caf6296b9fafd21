//! Maps that follow the objects of a cluster, and should not stay as large as these once were.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};

/// Capacity that is not worth giving back.
const CAPACITY_MIN: usize = 1024;

/// Frees the room of a map that is mostly empty. Called after each removal, it takes constant time on average.
pub fn shrink_if_sparse<K: Eq + Hash, V, S: BuildHasher>(map: &mut HashMap<K, V, S>) {
    if map.capacity() > CAPACITY_MIN.max(8 * map.len()) {
        map.shrink_to(2 * map.len());
    }
}
