//! Decides whether a guest gets a directory for temporary files.

use std::path::Path;

/// Path of the directory in the guest.
pub const TMP: &str = "/tmp";

/// Whether a guest with these imports, and with volumes at these paths, needs a [`TMP`] from its host.
///
/// A guest that cannot open files gets none, because every preopened directory adds to the start of each instance. The
/// directory must be the last preopen: some programs use the first as their working directory.
pub fn needs_tmp<'a>(imports: &[String], mut volumes: impl Iterator<Item = &'a Path>) -> bool {
    let opens_files = |name: &String| name.starts_with("wasi:filesystem/preopens@") || name.ends_with("::path_open");
    imports.iter().any(opens_files) && !volumes.any(|volume| Path::new(TMP).starts_with(volume))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(import: &str, volumes: &[&str]) -> bool {
        needs_tmp(&[import.to_owned()], volumes.iter().map(Path::new))
    }

    #[test]
    fn guests_that_open_files_need_one_unless_a_volume_has_it() {
        const PREOPENS: &str = "wasi:filesystem/preopens@0.3.0";
        assert!(check(PREOPENS, &[]) && check("wasi_snapshot_preview1::path_open", &["/tmp/cache", "/t"]));
        assert!(!check(PREOPENS, &["/data", "/tmp/"]) && !check(PREOPENS, &["/"]));
        assert!(!check("wasi:http/types@0.2.0", &[]));
    }
}
