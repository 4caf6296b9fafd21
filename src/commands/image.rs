//! `image`: adds to the API client's command what needs this machine: saved logins, and packaging Spin applications.

use cli::arguments::{Image, ImageCommand};
use cli::{Client, CommandError};
use sdk::wasm::{spin_manifest_path, stored_login, write_spin_archive};

/// Runs the command.
pub(crate) async fn run(client: &Client, mut image: Image) -> Result<(), CommandError> {
    let scratch;
    if let ImageCommand::Import(import) = &mut image.command
        && let Some(manifest) = spin_manifest_path(&import.file)
    {
        scratch = tempfile::tempdir().map_err(|error| CommandError::File(std::env::temp_dir(), error))?;
        let dir = scratch.path().to_owned();
        let archive = tokio::task::spawn_blocking(move || write_spin_archive(&manifest, &dir)).await;
        import.file =
            archive.map_err(std::io::Error::other)?.map_err(|error| CommandError::Usage(format!("{error:#}")))?;
    }
    cli::image::run(client, &image, &stored_login).await
}
