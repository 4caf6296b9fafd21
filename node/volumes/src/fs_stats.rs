//! The usage of a file system.

/// Usage of a file system.
#[derive(Clone, Copy, Debug)]
pub struct FsStats {
    /// Size, in bytes.
    pub capacity: u64,
    /// Free bytes.
    pub available: u64,
    /// Used bytes.
    pub used: u64,
    /// Total and free inodes.
    pub inodes: (u64, u64),
}
