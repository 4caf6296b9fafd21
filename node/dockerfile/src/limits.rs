//! Limits on the time and memory that an input can take.

use std::cell::Cell;

use crate::error::{Error, ErrorKind, Result};

const MIB: usize = 1 << 20;

/// Maximum size of a Dockerfile or a `.dockerignore` file, in bytes.
pub const SIZE_MAX: usize = MIB;
/// Maximum size of a word or a here-document after its variables are expanded, in bytes.
pub(crate) const EXPANSION_SIZE_MAX: usize = 2 * MIB;
/// Maximum depth of `${a:-${b:-...}}`.
pub(crate) const NESTING_MAX: usize = 32;
/// Maximum number of warnings in a plan.
pub(crate) const WARNINGS_MAX: usize = 100;
/// Maximum number of bytes that one plan may copy or compare.
const PLAN_SIZE_MAX: usize = 64 * MIB;
/// The memory that a string in a collection takes in addition to its text.
const STRING_OVERHEAD: usize = 32;

/// The work that planning may still do.
///
/// A small file can describe a huge plan, because each `RUN` repeats all variables and each stage repeats its base's config.
/// Everything that is not proportional to the text of an instruction is therefore charged here.
#[derive(Debug)]
pub(crate) struct Budget(Cell<usize>);

impl Budget {
    pub(crate) fn new() -> Self {
        Self(Cell::new(PLAN_SIZE_MAX))
    }

    /// Charges a number of bytes. After one failure, all later calls fail too.
    pub(crate) fn spend(&self, bytes: usize) -> Result<()> {
        self.0.set(self.0.get().saturating_sub(bytes));
        if self.0.get() == 0 {
            let message =
                format!("the instructions and their variables expand to more than {} MiB", PLAN_SIZE_MAX / MIB);
            return Err(Error::new(ErrorKind::TooLarge, message));
        }
        Ok(())
    }

    /// Charges a copy of each string.
    pub(crate) fn spend_on(&self, strings: impl IntoIterator<Item = impl AsRef<str>>) -> Result<()> {
        self.spend(strings.into_iter().map(|string| string.as_ref().len() + STRING_OVERHEAD).sum())
    }
}

/// Refuses something that is larger than its limit.
pub(crate) fn check_size(subject: &str, size: usize, limit: usize) -> Result<()> {
    if size > limit {
        return Err(Error::new(
            ErrorKind::TooLarge,
            format!("{subject} is larger than the maximum of {} MiB", limit / MIB),
        ));
    }
    Ok(())
}
