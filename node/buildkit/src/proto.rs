//! Messages and services, generated from the files in `proto/`.
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated"
)]

tonic::include_proto!("moby.buildkit.v1");

pub mod frontend {
    tonic::include_proto!("moby.buildkit.v1.frontend");
}

pub mod session {
    tonic::include_proto!("moby.buildkit.v1.session");
}

impl From<std::time::SystemTime> for Timestamp {
    fn from(time: std::time::SystemTime) -> Self {
        let elapsed = time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Self { seconds: elapsed.as_secs().cast_signed(), nanos: elapsed.subsec_nanos().cast_signed() }
    }
}
