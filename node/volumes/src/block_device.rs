//! Recognizes the file system on the block device of a `local` volume. Devices are never formatted.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

/// Number of bytes at the start of a device that contain all [`SUPERBLOCKS`].
const HEADER_BYTES: u64 = 0x1_1000;
const UUID_BYTES: usize = 16;

/// Location of the identifying fields of a file system, as offsets from the start of the device.
struct Superblock {
    fs_type: &'static str,
    magic: &'static [u8],
    magic_offset: usize,
    uuid_offset: usize,
}

/// The ext4 driver also mounts ext2 and ext3. It comes last because its short magic number can occur by chance.
const SUPERBLOCKS: [Superblock; 3] = [
    Superblock { fs_type: "xfs", magic: b"XFSB", magic_offset: 0, uuid_offset: 0x20 },
    Superblock { fs_type: "btrfs", magic: b"_BHRfS_M", magic_offset: 0x1_0040, uuid_offset: 0x1_0020 },
    Superblock { fs_type: "ext4", magic: &[0x53, 0xef], magic_offset: 0x438, uuid_offset: 0x468 },
];

/// A file system on a block device.
#[derive(Debug)]
pub(super) struct FileSystem {
    pub fs_type: &'static str,
    pub uuid: String,
}

/// Returns the file system on a block device, or `None` if the path is not a block device.
///
/// # Errors
/// If the device cannot be read, or has no supported file system.
pub(super) fn file_system(path: &Path) -> io::Result<Option<FileSystem>> {
    if !fs::metadata(path).is_ok_and(|metadata| metadata.file_type().is_block_device()) {
        return Ok(None);
    }
    let mut header = Vec::new();
    File::open(path)?.take(HEADER_BYTES).read_to_end(&mut header)?;

    let found = SUPERBLOCKS.iter().find_map(|block| {
        let uuid = header.get(block.uuid_offset..block.uuid_offset + UUID_BYTES)?;
        let matches = header.get(block.magic_offset..)?.starts_with(block.magic);
        matches.then(|| FileSystem { fs_type: block.fs_type, uuid: hex::encode(uuid) })
    });
    let advice = "the block device has no ext4, XFS or Btrfs file system, and Bireme never formats a device: if it \
                  holds no data, run mkfs on it";
    found.map(Some).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, advice))
}
