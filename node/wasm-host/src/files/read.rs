//! Files of a container that the worker reads for itself, with the guest's access.

use std::ffi::OsString;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use wasm_types::Preopen;

use super::{GuestFiles, GuestPath, ResolvedPath};

/// Maximum number of symbolic links that are followed from one directory of the guest to another.
const MAX_LINKS: usize = 8;

/// Reads a file by its path in the container. It fails for a file of more than `limit` bytes.
pub(crate) fn read_container_file(preopens: &[Preopen], path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let file = follow_links(preopens, path, GuestPath::open_file)?;

    let mut bytes = Vec::new();
    if file.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}

/// Returns the names in a directory of the container.
pub(crate) fn list_container_directory(preopens: &[Preopen], path: &Path) -> io::Result<Vec<OsString>> {
    follow_links(preopens, path, GuestPath::read_dir)
}

/// Calls `open` for a path, or for its target if it is a link that is absolute or leads out of its preopen.
fn follow_links<T>(preopens: &[Preopen], path: &Path, open: impl Fn(&GuestPath) -> io::Result<T>) -> io::Result<T> {
    let mut path = PathBuf::from(path);
    for _ in 0..MAX_LINKS {
        let ResolvedPath::InPreopen(resolved) = GuestFiles(preopens).resolve(&path.to_string_lossy())? else {
            return Err(Errno::ENOENT.into());
        };
        match open(&resolved) {
            Err(error) if error.raw_os_error() == Some(libc::EXDEV) => {
                let target = resolved.read_link().map_err(|_| error)?;
                path.pop();
                path.push(target);
            }
            result => return result,
        }
    }
    Err(Errno::ELOOP.into())
}
