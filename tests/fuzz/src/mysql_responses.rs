//! Responses of a MySQL server, which a guest can choose.

use backends::mysql::{Address, replay};

/// A session ends without a panic, and a result has a value for each of its columns.
pub(crate) fn session(data: &[u8]) {
    let address = Address::parse("mysql://user:secret@server/shop").unwrap();
    let Ok(result) = replay(&address, data.to_vec()) else { return };
    assert!(result.rows.iter().all(|row| row.len() == result.columns.len()));
}
