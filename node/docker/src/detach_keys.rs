//! The key sequence with which a client detaches from a terminal.

use crate::error::{Error, Result};

/// Ctrl-P, Ctrl-Q.
const DEFAULT: [u8; 2] = [0x10, 0x11];

/// Finds the sequence in a client's input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DetachKeys {
    sequence: Vec<u8>,
    /// Number of bytes of the sequence that have arrived and are held back.
    matched: usize,
}

impl DetachKeys {
    /// Parses keys such as `ctrl-x,x`. An empty text stands for the default.
    ///
    /// # Errors
    /// A key is unknown.
    pub fn parse(text: &str) -> Result<Self> {
        let key = |key: &str| match key.as_bytes() {
            [byte] => Some(*byte),
            b"DEL" => Some(0x7f),
            [b'c', b't', b'r', b'l', b'-', letter @ (b'a'..=b'z' | b'@' | b'['..=b'_')] => Some(letter & 0x1f),
            _ => None,
        };
        let sequence = if text.is_empty() { Some(DEFAULT.to_vec()) } else { text.split(',').map(key).collect() };
        let invalid = || Error::invalid("detach keys", text, "keys such as ctrl-p,q");
        Ok(Self { sequence: sequence.ok_or_else(invalid)?, matched: 0 })
    }

    /// Reads input. Returns the bytes for the process, and whether the sequence is complete.
    pub fn filter(&mut self, input: &[u8]) -> (Vec<u8>, bool) {
        let mut passed = Vec::with_capacity(input.len());
        for &byte in input {
            if byte != self.sequence[self.matched] {
                passed.extend(&self.sequence[..std::mem::take(&mut self.matched)]);
            }
            if byte == self.sequence[self.matched] {
                self.matched += 1;
            } else {
                passed.push(byte);
            }
            if self.matched == self.sequence.len() {
                self.matched = 0;
                return (passed, true);
            }
        }
        (passed, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_started_sequence_is_held_back_until_the_next_key_decides() {
        let mut keys = DetachKeys::parse("").unwrap();
        assert_eq!(keys.filter(b"a\x10"), (b"a".to_vec(), false));
        assert_eq!(keys.filter(b"b\x10\x10"), (b"\x10b\x10".to_vec(), false));
        assert_eq!(keys.filter(b"\x11c"), (Vec::new(), true));

        assert_eq!(DetachKeys::parse("ctrl-x,y").unwrap().filter(b"\x18y"), (Vec::new(), true));
        assert!(DetachKeys::parse("ctrl-1").is_err());
    }
}
