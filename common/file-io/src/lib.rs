//! File operations that are easy to get wrong: replacing a file, deleting a tree, rotating a log, and reading a tar
//! archive or the table of mounts.

pub mod file_tree;
pub mod log_rotation;
pub mod mountinfo;
mod replace;
mod tar_entry;
mod tar_reader;
#[cfg(test)]
mod tests;

pub use replace::{OWNER_ONLY, rename_durably, sync_directory, sync_parent, write_atomically, write_durably};
pub use tar_entry::TarEntry;
pub use tar_reader::TarReader;
