//! File metadata on the wire, where the mode has the bits of Go's `fs.FileMode`.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use builder::contract::{FileInfo, FileKind};
use bytes::Bytes;
use std_ext::CollectBTree;

use crate::proto::session::Stat;

const DIRECTORY: u32 = 1 << 31;
const SYMLINK: u32 = 1 << 27;
const BLOCK_DEVICE: u32 = 1 << 26;
const FIFO: u32 = 1 << 25;
const SOCKET: u32 = 1 << 24;
const CHARACTER_DEVICE: u32 = BLOCK_DEVICE | 1 << 21;
const IRREGULAR: u32 = 1 << 19;
const TYPE_BITS: u32 = DIRECTORY | SYMLINK | FIFO | SOCKET | CHARACTER_DEVICE | IRREGULAR;

const PERMISSION_BITS: u32 = 0o777;
/// Setuid, setgid and sticky, each as Go's bit and as that of `chmod`.
const SPECIAL_BITS: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];

/// Translates an entry of the client's listing. The caller validates its paths.
pub(super) fn decode(stat: Stat) -> io::Result<FileInfo> {
    let path = to_path(&stat.path);
    let invalid = |field| io::Error::new(io::ErrorKind::InvalidData, format!("{}: invalid {field}", path.display()));
    let device = |number: i64| u32::try_from(number).map_err(|_| invalid("device number"));

    let kind = match stat.mode & TYPE_BITS {
        0 if stat.link_name.is_empty() => FileKind::File,
        0 => FileKind::HardLink(to_path(&stat.link_name)),
        DIRECTORY => FileKind::Directory,
        SYMLINK => FileKind::Symlink(to_path(&stat.link_name)),
        FIFO => FileKind::Fifo,
        SOCKET => FileKind::Socket,
        CHARACTER_DEVICE => FileKind::CharacterDevice(device(stat.major)?, device(stat.minor)?),
        BLOCK_DEVICE => FileKind::BlockDevice(device(stat.major)?, device(stat.minor)?),
        _ => return Err(invalid("file type")),
    };
    let size = if kind == FileKind::File { stat.size.try_into().map_err(|_| invalid("size"))? } else { 0 };
    let special = SPECIAL_BITS.iter().filter(|(go, _)| stat.mode & go != 0);
    let mode = special.fold(stat.mode & PERMISSION_BITS, |mode, (_, unix)| mode | unix);

    let xattrs = stat.xattrs.into_iter().map(|(name, value)| (name, value.into())).collect_btree();
    Ok(FileInfo { path, kind, mode, uid: stat.uid, gid: stat.gid, size, modified: stat.modified, xattrs })
}

/// Translates an entry of a listing for the client.
pub(super) fn encode(info: &FileInfo) -> Stat {
    let (type_bits, link_name, (major, minor)) = match &info.kind {
        FileKind::File => (0, None, (0, 0)),
        FileKind::HardLink(target) => (0, Some(target), (0, 0)),
        FileKind::Directory => (DIRECTORY, None, (0, 0)),
        FileKind::Symlink(target) => (SYMLINK, Some(target), (0, 0)),
        FileKind::Fifo => (FIFO, None, (0, 0)),
        FileKind::Socket => (SOCKET, None, (0, 0)),
        FileKind::CharacterDevice(major, minor) => (CHARACTER_DEVICE, None, (*major, *minor)),
        FileKind::BlockDevice(major, minor) => (BLOCK_DEVICE, None, (*major, *minor)),
    };
    let special = SPECIAL_BITS.iter().filter(|(_, unix)| info.mode & unix != 0);

    Stat {
        path: to_bytes(&info.path),
        mode: special.fold(type_bits | info.mode & PERMISSION_BITS, |mode, (go, _)| mode | go),
        uid: info.uid,
        gid: info.gid,
        size: info.size.cast_signed(),
        modified: info.modified,
        link_name: link_name.map(|target| to_bytes(target)).unwrap_or_default(),
        major: major.into(),
        minor: minor.into(),
        xattrs: info.xattrs.iter().map(|(name, value)| (name.clone(), value.clone().into())).collect_btree(),
    }
}

fn to_path(bytes: &[u8]) -> PathBuf {
    OsStr::from_bytes(bytes).into()
}

fn to_bytes(path: &Path) -> Bytes {
    Bytes::copy_from_slice(path.as_os_str().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_translated_in_both_directions() {
        for (kind, mode, go_mode) in [
            (FileKind::File, 0o4755, 0x0080_01ed),
            (FileKind::File, 0o2644, 0x0040_01a4),
            (FileKind::Directory, 0o1777, 0x8010_01ff),
            (FileKind::Symlink("../a".into()), 0o777, 0x0800_01ff),
            (FileKind::HardLink("a".into()), 0o600, 0x0000_0180),
            (FileKind::Fifo, 0o600, 0x0200_0180),
            (FileKind::Socket, 0o600, 0x0100_0180),
            (FileKind::CharacterDevice(1, 3), 0o666, 0x0420_01b6),
            (FileKind::BlockDevice(8, 0), 0o660, 0x0400_01b0),
        ] {
            let xattrs = [("user.a".into(), vec![0, 255])].into();
            let info = FileInfo { path: to_path(b"d/\xff"), kind, mode, uid: 1, gid: 2, size: 0, modified: -3, xattrs };
            assert_eq!(encode(&info).mode, go_mode, "{info:?}");
            assert_eq!(decode(encode(&info)).unwrap(), info);
        }
    }

    #[test]
    fn impossible_entries_are_rejected() {
        let file = Stat { path: "a".into(), ..Default::default() };
        for (stat, message) in [
            (Stat { mode: DIRECTORY | SYMLINK, ..file.clone() }, "a: invalid file type"),
            (Stat { size: -1, ..file.clone() }, "a: invalid size"),
            (Stat { mode: BLOCK_DEVICE, major: -1, ..file.clone() }, "a: invalid device number"),
        ] {
            assert_eq!(decode(stat).unwrap_err().to_string(), message);
        }
    }
}
