//! Arguments of the commands that maintain a backup repository.

use std::path::PathBuf;

use clap::Args;

/// Options of `volume check`.
#[derive(Clone, Debug, Args)]
pub struct CheckRepository {
    /// Repository created by `bireme backup --volumes`: a directory, or `s3:https://HOST/BUCKET[/PREFIX]`
    pub repository: PathBuf,
    /// File with the passphrase of the repository
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: PathBuf,
    /// Also read all data, and verify its checksums
    #[arg(long)]
    pub read_data: bool,
    /// Also read a random share of the data, such as 10%
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent, conflicts_with = "read_data")]
    pub read_data_subset: Option<u8>,
    /// Remove the damaged files that the check finds, so that the next backup stores their data again; readable data is kept
    #[arg(long)]
    pub repair: bool,
}

/// Options of `volume forget`.
#[derive(Clone, Debug, Args)]
pub struct ForgetBackup {
    /// Repository created by `bireme backup --volumes`: a directory, or `s3:https://HOST/BUCKET[/PREFIX]`
    pub repository: PathBuf,
    /// ID of the backup
    #[arg(long, value_name = "ID")]
    pub backup: String,
    /// File with the passphrase of the repository
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: PathBuf,
}

fn parse_percent(text: &str) -> Result<u8, &'static str> {
    let percent = text.strip_suffix('%').and_then(|number| number.parse().ok());
    percent.filter(|percent| (1..=100).contains(percent)).ok_or("expected a whole percentage from 1% to 100%")
}
