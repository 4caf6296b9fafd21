//! The directory that receives packages.

use std::fs;
use std::path::Path;

use anyhow::Context;

/// Fails if emptying the directory would delete the binary to be packaged.
pub(super) fn check_disposable(directory: &Path, binary: Option<&Path>) -> anyhow::Result<()> {
    if !directory.exists() {
        return Ok(());
    }

    let name = directory.display();
    let resolved = fs::canonicalize(directory).with_context(|| format!("cannot resolve {name}"))?;
    anyhow::ensure!(
        !binary.is_some_and(|binary| binary.starts_with(resolved)),
        "{name} must be emptied for the packages, but contains the binary: move the binary elsewhere"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::Scratch;

    #[test]
    fn the_binary_is_protected() {
        let scratch = Scratch::create(&std::env::temp_dir().canonicalize().unwrap()).unwrap();
        let directory = &scratch.0;
        assert!(check_disposable(directory, Some(Path::new("/usr/bin/bireme"))).is_ok());
        assert!(check_disposable(directory, Some(&directory.join("bireme"))).is_err());
    }
}
