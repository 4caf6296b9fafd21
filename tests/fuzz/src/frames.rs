//! Messages between the processes of a node.

use runtime::protocol::{OLDEST, Reply, Request, VERSION, ZygoteReply, ZygoteRequest};
use runtime::wire;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A valid frame survives a round trip, and bytes after it are not read.
pub(crate) fn all(data: &[u8]) {
    check_round_trip::<Request>(data);
    check_round_trip::<Reply>(data);
    check_round_trip::<ZygoteRequest>(data);
    check_round_trip::<ZygoteReply>(data);
}

fn check_round_trip<T: Serialize + DeserializeOwned>(data: &[u8]) {
    let Ok(Some((message, taken))) = wire::decode::<T>(data, OLDEST..=VERSION) else { return };
    assert!(taken <= data.len());
    let frame = wire::encode(&message, VERSION).unwrap();
    let (again, length) = wire::decode::<T>(&frame, VERSION..=VERSION).unwrap().unwrap();
    assert_eq!(length, frame.len());
    assert_eq!(wire::encode(&again, VERSION).unwrap(), frame);
}
