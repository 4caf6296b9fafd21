//! Label and field selectors.

use api::selector::{FieldSelector, LabelSelector};

/// A label selector survives a round trip through its text.
pub(crate) fn labels(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Ok(selector) = LabelSelector::parse(text) {
        check_round_trip(&selector);
    }
}

/// A label selector of an object survives a round trip through its text.
pub(crate) fn labels_of_object(data: &[u8]) {
    let Ok(value) = serde_json::from_slice(data) else { return };
    if let Ok(selector) = LabelSelector::from_value(&value) {
        check_round_trip(&selector);
    }
}

fn check_round_trip(selector: &LabelSelector) {
    let formatted = selector.to_string();
    let parsed = LabelSelector::parse(&formatted).unwrap_or_else(|error| panic!("{formatted:?}: {error}"));
    assert_eq!(parsed.to_string(), formatted);
    for label in [None, Some(""), Some("1"), Some("a")] {
        assert_eq!(parsed.matches(|_| label), selector.matches(|_| label), "{formatted:?} of {label:?}");
    }
}

/// An empty term at the end of a field selector has no effect.
pub(crate) fn fields(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    for kind in api_kinds::all().iter().filter(|kind| ["Pod", "ConfigMap", "Event"].contains(&&*kind.kind)) {
        if let Ok(selector) = FieldSelector::parse(text, kind) {
            assert_eq!(FieldSelector::parse(&format!("{text},"), kind), Ok(selector));
        }
    }
}
