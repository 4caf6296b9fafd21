//! The kernel's table of mounts.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::{fs, io};

/// A line of the mount table (proc_pid_mountinfo(5)).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountEntry {
    /// ID of the mount.
    pub id: u64,
    /// ID of the mount that contains the mount point.
    pub parent: u64,
    /// Real path of the mount point.
    pub point: PathBuf,
    /// Type of the file system.
    pub file_system: OsString,
    /// The device, or the name that a virtual file system was given.
    pub source: OsString,
    /// Options of the file system, not of this mount, separated by commas.
    pub super_options: OsString,
    /// Whether mounts below it propagate to and from its peers.
    pub is_shared: bool,
    /// Whether it receives mounts from a master.
    pub is_slave: bool,
}

/// Reads the mount table of the calling thread.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn read() -> io::Result<Vec<MountEntry>> {
    Ok(parse(&fs::read("/proc/thread-self/mountinfo")?))
}

/// Parses a mount table. Paths in it need not be UTF-8.
pub fn parse(table: &[u8]) -> Vec<MountEntry> {
    table.split(|&byte| byte == b'\n').filter_map(parse_line).collect()
}

fn parse_line(line: &[u8]) -> Option<MountEntry> {
    let fields: Vec<&[u8]> = line.split(|&byte| byte == b' ').collect();
    let [id, parent, _device, _root, point, _options, rest @ ..] = &fields[..] else { return None };
    let (tags, rest) = rest.split_at(rest.iter().position(|field| *field == b"-")?);
    let [_separator, file_system, source, rest @ ..] = rest else { return None };

    let number = |field| str::from_utf8(field).ok()?.parse().ok();
    Some(MountEntry {
        id: number(id)?,
        parent: number(parent)?,
        point: unescape(point).into(),
        file_system: unescape(file_system),
        source: unescape(source),
        super_options: rest.first().copied().map(unescape).unwrap_or_default(),
        is_shared: tags.iter().any(|tag| tag.starts_with(b"shared:")),
        is_slave: tags.iter().any(|tag| tag.starts_with(b"master:")),
    })
}

/// Decodes the octal escapes of a field, such as `\040` for a space.
fn unescape(mut field: &[u8]) -> OsString {
    let mut bytes = Vec::with_capacity(field.len());
    loop {
        let (byte, rest) = match field {
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', rest @ ..] => {
                ((high - b'0') * 64 + (middle - b'0') * 8 + (low - b'0'), rest)
            }
            [byte, rest @ ..] => (*byte, rest),
            [] => return OsString::from_vec(bytes),
        };
        bytes.push(byte);
        field = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_and_binary_paths_are_parsed() {
        let table = parse(b"2 1 0:2 / /a\\0401\\134\xff rw shared:1 master:2 - tmpfs name rw,size=1k\n");
        assert_eq!(table[0].point.as_os_str().as_encoded_bytes(), b"/a 1\\\xff");
        assert!(table[0].is_shared && table[0].is_slave && table[0].source == "name");
        assert_eq!(table[0].super_options, "rw,size=1k");
    }
}
