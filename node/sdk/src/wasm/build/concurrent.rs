//! Builds of one project that run at the same time, such as those of `bireme dev` and `bireme plugin test`.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Waits for other builds of a project, which generate the same files. They wait in turn until the result is dropped.
pub(super) fn lock(project: &Path) -> io::Result<File> {
    let directory = File::open(project)?;
    // Any other error means a file system that cannot lock a directory, such as NFS, where a single build still works.
    if let Err(TryLockError::WouldBlock) = directory.try_lock() {
        cli::output::note(&format!("waiting for another build of {}", project.display()));
        directory.lock()?;
    }
    Ok(directory)
}

/// Writes a component, so that a command that reads the earlier build never gets a part of this one.
pub(super) fn write(output: &Path, component: &[u8]) -> io::Result<()> {
    // Links and devices are written through.
    let earlier = fs::symlink_metadata(output).ok().filter(fs::Metadata::is_file);
    let Some((earlier, directory)) = earlier.zip(output.parent()) else { return fs::write(output, component) };

    // The name is hidden, so `bireme dev` does not take the file for a change.
    let mut file = tempfile::Builder::new().prefix(".").tempfile_in(directory)?;
    file.write_all(component)?;
    file.as_file().set_permissions(Permissions::from_mode(earlier.permissions().mode()))?;
    file.persist(output)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_of_the_earlier_build_gets_all_of_it() {
        let project = tempfile::tempdir().unwrap();
        let output = project.path().join("app.wasm");
        write(&output, b"first").unwrap();
        let reader = File::open(&output).unwrap();

        let _lock = lock(project.path()).unwrap();
        write(&output, b"second").unwrap();

        assert!(File::open(project.path()).unwrap().try_lock().is_err());
        assert_eq!(reader.metadata().unwrap().permissions(), fs::metadata(&output).unwrap().permissions());
        assert_eq!(io::read_to_string(reader).unwrap(), "first");
        assert_eq!(fs::read(&output).unwrap(), b"second");
        assert_eq!(fs::read_dir(project.path()).unwrap().count(), 1);
    }
}
