//! Interned strings: short texts that occur in many objects are stored once.
//!
//! The headers of ten thousand pods have the same nine fields, label keys and nodes; separate allocations would weigh
//! as much as the objects. Each thread remembers recent strings in a small table. Sharing is never guaranteed, and only
//! memory depends on it.

use std::cell::RefCell;
use std::sync::Arc;

/// Strings in a thread's table: more than the usual keys, fields and frequent values, and 16 kB.
const TEXTS_MAX: usize = 1024;
/// Longest interned string, in bytes: that of a label's name.
const LENGTH_MAX: usize = 63;

thread_local! {
    /// Each string has one slot by its hash; a newer one replaces the older.
    static TEXTS: RefCell<Vec<Option<Arc<str>>>> = RefCell::new(vec![None; TEXTS_MAX]);
}

/// Returns the string, shared with equal ones if this thread remembers one.
pub fn intern(text: &str) -> Arc<str> {
    find_or_insert(text, || text.into())
}

/// Replaces the string by an equal one that this thread remembers, if any.
pub fn intern_in_place(text: &mut Arc<str>) {
    *text = find_or_insert(text, || Arc::clone(text));
}

fn find_or_insert(text: &str, create: impl FnOnce() -> Arc<str>) -> Arc<str> {
    if text.len() > LENGTH_MAX {
        return create();
    }
    // A weak hash will do: a collision costs one allocation.
    let index = text.bytes().fold(0_usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into())) % TEXTS_MAX;
    TEXTS.with_borrow_mut(|texts| match texts.get_mut(index) {
        Some(Some(existing)) if existing.bytes().eq(text.bytes()) => Arc::clone(existing),
        Some(slot) => Arc::clone(slot.insert(create())),
        None => create(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_strings_share_one_allocation() {
        let first = intern("spec.nodeName");
        let second = intern("spec.nodeName");
        assert!(Arc::ptr_eq(&first, &second));
        let mut third: Arc<str> = "spec.nodeName".into();
        intern_in_place(&mut third);
        assert!(Arc::ptr_eq(&first, &third));
    }

    #[test]
    fn long_and_forgotten_strings_are_still_returned() {
        let texts: Vec<String> = (0..10 * TEXTS_MAX).map(|number| number.to_string().repeat(1 + number % 20)).collect();
        assert!(texts.iter().all(|text| *intern(text) == **text));
        assert!(texts.iter().all(|text| *intern(text) == **text));
    }
}
