//! Requests of the Docker Engine API.

use docker::detach_keys::DetachKeys;
use docker::filters::Filters;
use docker::model::{self, Config};
use docker::spec::{CreateRequest, changes, networks};

/// Any body is accepted or refused, and an accepted one is read the same after it was stored.
pub(crate) fn body(data: &[u8]) {
    let Ok(value) = model::parse(data) else { return };
    if let Ok(network) = model::decode(value.clone()) {
        drop(networks::subnets(&network));
    }
    let Ok(request) = CreateRequest::parse(value) else { return };

    let mut stored = serde_json::json!(request.config);
    stored["HostConfig"] = serde_json::json!(request.host_config);
    let again = CreateRequest::parse(stored).unwrap();
    assert_eq!((again.config, again.host_config), (request.config, request.host_config));
}

/// Any parameter is accepted or refused, and detach keys never add to the input.
pub(crate) fn parameter(data: &[u8]) {
    let Some((parameter, input)) = crate::split_first_line(data) else { return };
    drop(Filters::parse(parameter, &["label", "name"]));
    drop(changes::apply(&mut Config::default(), parameter));

    if let Ok(mut keys) = DetachKeys::parse(parameter) {
        assert!(input.as_bytes().starts_with(&keys.filter(input.as_bytes()).0));
    }
}
