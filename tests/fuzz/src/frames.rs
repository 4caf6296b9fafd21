//! Messages between the processes of a node.

use runtime::images::inspector::protocol::{Message, receive, send};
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

/// A valid message of the inspector survives a round trip.
pub(crate) fn inspector(data: &[u8]) {
    let Ok(message) = receive::<Message>(data) else { return };
    let mut frame = Vec::new();
    send(&mut frame, &message).unwrap();
    assert_eq!(receive::<Message>(frame.as_slice()).unwrap(), message);
}

/// A frame of a daemon has a bounded length, and a valid report of the proxy survives a round trip.
pub(crate) fn daemon(data: &[u8]) {
    let Some((header, body)) = data.split_first_chunk() else { return };
    let Ok(length) = daemon::body_length(*header) else { return };
    assert!(length <= 256 << 20);

    let Ok(report) = serde_json::from_slice::<ingress::ProxyReport>(body) else { return };
    let again: ingress::ProxyReport = serde_json::from_slice(&serde_json::to_vec(&report).unwrap()).unwrap();
    assert_eq!((again.demand, again.invalid_secrets), (report.demand, report.invalid_secrets));
}
