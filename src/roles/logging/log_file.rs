//! A log file that is rotated by size: `node.log` becomes `node.log.1`, which becomes `node.log.2`, and so on.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use file_io::log_rotation;

/// An open log file.
#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    size_max: u64,
    /// Maximum number of files, including the current one.
    files_max: u32,
}

impl LogFile {
    pub(super) fn open(path: PathBuf, size_max: u64, files_max: u32) -> io::Result<Self> {
        Ok(Self { file: open(&path)?, path, size_max, files_max })
    }

    /// Appends a line, to a new file if it does not fit.
    pub(super) fn append(&mut self, line: &[u8]) -> io::Result<()> {
        // The size is not remembered, because an administrator may truncate the file.
        let size = self.file.metadata()?.len();
        let rotated = if log_rotation::is_due(size, line.len() as u64, self.size_max) { self.rotate() } else { Ok(()) };
        self.file.write_all(line).and(rotated)
    }

    fn rotate(&mut self) -> io::Result<()> {
        // The file is missing if it was deleted, or if the last rotation could not create the new one.
        if self.path.exists() {
            log_rotation::rotate_numbered(&self.path, self.files_max)?;
        }
        self.file = open(&self.path)?;
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_newest_lines_are_kept_in_a_limited_number_of_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.log");
        fs::write(&path, "0\n").unwrap();
        let mut log = LogFile::open(path, 4, 3).unwrap();
        (1..=8).for_each(|line| log.append(format!("{line}\n").as_bytes()).unwrap());

        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(["node.log", "node.log.1", "node.log.2"].map(read), ["8\n", "6\n7\n", "4\n5\n"]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
    }
}
