//! The size and the encoding of input files.

use crate::error::{Error, Result};
use crate::limits::{SIZE_MAX, check_size};

/// Returns the content of a file without its byte order mark. Refuses files that are too large or not text.
pub(crate) fn check<'a>(subject: &str, content: &'a [u8]) -> Result<&'a [u8]> {
    check_size(subject, content.len(), SIZE_MAX)?;

    // Windows PowerShell writes UTF-16 by default. Without a byte order mark, every second byte of ASCII text is zero.
    if matches!(content, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [_, 0, _, 0, ..] | [0, _, 0, _, ..]) {
        return Err(Error::invalid(format!("{subject} is encoded as UTF-16: save it as UTF-8")));
    }
    if !content.contains(&b'\n') && content.trim_ascii_end().contains(&b'\r') {
        return Err(Error::invalid(format!("the lines of {subject} end in CR: save it with LF or CRLF line endings")));
    }

    Ok(content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(content))
}
