//! Creates the bootstrap tokens with which machines join a cluster.

use api::bootstrap_token::{self, BootstrapToken};
use api::meta::Timestamp;
use api_client::json_request;
use cli::{Client, CommandError};
use http::Method;
use seam::Seam;

use super::join::JoinToken;

/// Characters of ids and secrets.
const LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";

/// Creates a token for nodes, and for members if these are among the groups.
pub(crate) async fn issue(
    client: &Client,
    groups: Vec<String>,
    expiration: Option<Timestamp>,
    seam: &Seam,
) -> Result<JoinToken, CommandError> {
    let authority = client.authorities().first().ok_or_else(|| {
        CommandError::Usage(
            "the kubeconfig has no CA certificate (certificate-authority-data), which joining machines need to verify the cluster".into(),
        )
    })?;

    let token = BootstrapToken {
        id: random_letters(seam, bootstrap_token::ID_LENGTH),
        secret: random_letters(seam, bootstrap_token::SECRET_LENGTH),
        expiration,
        groups,
    };
    client.json(json_request(Method::POST, &secrets_path(), "application/json", &token.to_secret())?).await?;
    Ok(JoinToken::new(&token.id, &token.secret, authority))
}

/// Returns the API path of the Secrets that hold tokens.
pub(crate) fn secrets_path() -> String {
    format!("/api/v1/namespaces/{}/secrets", bootstrap_token::NAMESPACE)
}

fn random_letters(seam: &Seam, length: usize) -> String {
    let letter = |_| {
        let index = usize::try_from(seam.random().below(LETTERS.len() as u64)).unwrap_or_default();
        char::from(LETTERS[index])
    };
    (0..length).map(letter).collect()
}
