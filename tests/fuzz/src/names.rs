//! Validation of names.

use api::name;
use api_kinds::metadata;

/// A name that is valid in a strict format is valid in the more general ones, and a name generated from a valid one is valid.
pub(crate) fn all(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let implies = |strict: fn(&str) -> Vec<String>, general: fn(&str) -> Vec<String>| {
        if strict(text).is_empty() {
            assert_eq!(general(text), Vec::<String>::new(), "{text:?}");
        }
    };
    implies(name::label_1035, name::label);
    implies(name::label, name::subdomain);
    implies(name::label, name::label_value);
    implies(name::label, name::qualified);
    implies(name::subdomain, name::path_segment);
    implies(name::subdomain, name::config_key);
    for check in [name::port, name::environment_variable, name::http_header] {
        assert!(check(text).iter().all(|error| !error.is_empty()));
    }
    let generated = metadata::generated_name(text, "bcdfg");
    if name::label(text).is_empty() {
        assert_eq!(name::label(&generated), Vec::<String>::new(), "{generated:?}");
    }
}
