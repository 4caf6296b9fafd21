//! Messages between the default store of Wasm containers and its clients.

use runtime_contract::default_store::admin::statements;
use runtime_contract::default_store::protocol::{
    Greeting, Hello, Request, Response, Welcome, WorkloadProof, decode, encode,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A valid message survives a round trip.
pub(crate) fn all(data: &[u8]) {
    check_round_trip::<Greeting>(data);
    check_round_trip::<Hello>(data);
    check_round_trip::<Option<WorkloadProof>>(data);
    check_round_trip::<Welcome>(data);
    check_round_trip::<Request>(data);
    check_round_trip::<Response>(data);
}

/// The statements of a script are parts of it, in order and without overlap.
pub(crate) fn script(data: &[u8]) {
    let script = String::from_utf8_lossy(data);
    let mut end = 0;
    for (offset, statement) in statements(&script) {
        assert!(offset >= end && script[offset..].starts_with(statement));
        end = offset + statement.len();
    }
}

fn check_round_trip<T: Serialize + DeserializeOwned>(data: &[u8]) {
    let Ok(message) = decode::<T>(data) else { return };
    let bytes = encode(&message).unwrap();
    assert_eq!(encode(&decode::<T>(&bytes).unwrap()).unwrap(), bytes);
}
