//! Quantities of resources.

use std::cmp::Ordering;

use api::quantity::Quantity;

/// A quantity survives a round trip through its canonical form, and the order of two quantities is consistent with sums and
/// rounding.
pub(crate) fn quantity(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let (first, second) = text.split_once('\n').unwrap_or((text, "1"));
    let (Ok(first), Ok(second)) = (first.parse::<Quantity>(), second.parse::<Quantity>()) else { return };
    for quantity in [first, second] {
        let canonical = quantity.to_string();
        let parsed: Quantity = canonical.parse().unwrap_or_else(|error| panic!("{canonical:?}: {error}"));
        assert_eq!((parsed, parsed.to_string()), (quantity, canonical));
        assert!(quantity.rounded_to_milli().to_string().len() < 64);
    }
    assert_eq!(first.cmp(&second), second.cmp(&first).reverse());
    assert_eq!(first == second, first.cmp(&second) == Ordering::Equal);
    let (less, more) = if first <= second { (first, second) } else { (second, first) };
    assert!(less.milli() <= more.milli() && less.bytes() <= more.bytes());
    assert!(less + first <= more + first);
}
