//! Loads rules into the kernel with the program `nft`: one transaction that takes effect as a whole or not at all.

use futures::future::BoxFuture;

use super::error::NetworkError;
use super::program::{self, ProgramError};

/// Description of the attempt, for errors. A missing program is the likely cause.
const RUN_NFT: &str = "run nft (package nftables)";

/// Loads rules in the network namespace of the calling thread. They are a script, or a document of libnftables-json(5).
pub(crate) fn load<'a>(table: &'a str, rules: &'a str) -> BoxFuture<'a, Result<(), NetworkError>> {
    Box::pin(async move {
        let arguments: &[&str] = if rules.starts_with('{') { &["-j", "-f", "-"] } else { &["-f", "-"] };
        program::run("nft", arguments, rules).await.map_err(|error| match error {
            ProgramError::Io(source) => NetworkError::io(RUN_NFT)(source),
            ProgramError::Refused(message) => NetworkError::Nft { table: table.to_owned(), message },
        })
    })
}
