//! Redis for the tests: the server of Debian with its libraries, which is neither installed nor started.

use std::fs;
use std::path::Path;

use anyhow::Context;

use crate::tools;

/// The server below `target/tools`. Its libraries are in the same directory.
pub(crate) const SERVER: &str = "redis/redis-server";
/// The package with the program, and those of its libraries that a machine may lack.
const PACKAGES: [&str; 4] = ["redis-tools", "libatomic1", "libjemalloc2", "liblzf1"];

/// Downloads the packages, and keeps the server and the libraries.
pub(crate) fn fetch(tools: &Path) -> anyhow::Result<()> {
    let scratch = tools::unpack(tools, &PACKAGES)?;
    let server = tools.join(SERVER);
    let directory = server.parent().context("the server has no directory")?;
    fs::create_dir_all(directory)?;

    let libraries = scratch.unpacked().join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH));
    for library in fs::read_dir(libraries).context("the packages have no libraries")? {
        let library = library?;
        fs::rename(library.path(), directory.join(library.file_name()))?;
    }
    // The program's name selects its function. It comes last, because its presence means that the directory is complete.
    fs::rename(scratch.unpacked().join("usr/bin/redis-check-rdb"), &server).context("the package has no server")
}
