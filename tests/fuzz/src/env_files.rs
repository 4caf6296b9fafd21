//! Files of environment variables, which containers write and the node reads.

use api::env_file::find;

/// A value that was found survives a round trip, unless it has a carriage return, which may be part of a line ending.
pub(crate) fn value(bytes: &[u8]) {
    if let Ok(Some(value)) = find(&String::from_utf8_lossy(bytes), "A")
        && !value.contains('\r')
    {
        assert_eq!(find(&format!("A='{value}'"), "A"), Ok(Some(value)));
    }
}
