//! File operations that are easy to get wrong, in one place for all crates: replacing a file, and reading a tar archive.

mod replace;
mod tar_reader;

pub use replace::{OWNER_ONLY, rename_durably, sync_directory, sync_parent, write_atomically, write_durably};
pub use tar_reader::TarReader;
