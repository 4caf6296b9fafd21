//! The key of HTTP filters, as a node reads it.

use std::time::Duration;

use api::filter_key::FilterKey;
use parking_lot::Mutex;
use seam::Seam;

use crate::cluster::{Cluster, ClusterError};

/// Maximum wait for the API server.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A failure to read the key.
#[derive(Debug, thiserror::Error)]
pub enum FilterKeyError {
    /// The request failed.
    #[error(transparent)]
    Request(#[from] ClusterError),
    /// There was no response.
    #[error("get the key of HTTP filters: the API server did not respond within {TIMEOUT:?}")]
    Timeout,
}

impl FilterKeyError {
    /// Whether the cluster has no usable key until an administrator acts.
    pub fn is_lasting(&self) -> bool {
        matches!(self, Self::Request(error) if error.has_code(http::StatusCode::CONFLICT.as_u16()))
    }
}

/// The key that the API server has sent last.
#[derive(Debug, Default)]
pub struct LastFilterKey(Mutex<Option<FilterKey>>);

impl LastFilterKey {
    /// Reads the key; `None` if the control plane is of a release without one. Once a server has sent a key, that is the
    /// result while the API is unavailable or an older server responds.
    ///
    /// # Errors
    /// If the request fails, and no earlier one has returned a key.
    pub async fn refresh(&self, seam: &Seam, cluster: &dyn Cluster) -> Result<Option<FilterKey>, FilterKeyError> {
        let response = seam.timeout(TIMEOUT, cluster.filter_key()).await;
        let response = response.map_err(|_| FilterKeyError::Timeout).and_then(|response| Ok(response?));

        let mut last = self.0.lock();
        match response {
            Ok(key) => *last = key.or(*last),
            Err(error) if last.is_some() => tracing::warn!(%error, "keeping the previous key of HTTP filters"),
            Err(error) => return Err(error),
        }
        Ok(*last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::ApiServer;
    use crate::test_support::{failure, scripted_client};

    #[tokio::test]
    async fn only_a_refusal_means_that_there_is_no_key_and_nothing_takes_a_key_away() {
        let key = |byte| FilterKey { seed: [byte; 32], public_key: [0; 32], has_older_nodes: false };
        let served = |byte| (200, serde_json::to_string(&key(byte)).unwrap());
        let failed = |code| (code, failure(code, "Failed").to_string());
        let script = [
            (failed(403), Ok(None)),
            (failed(404), Ok(None)),
            (failed(401), Err(false)),
            (failed(503), Err(false)),
            ((200, "{}".to_owned()), Err(false)),
            (failed(409), Err(true)),
            (served(1), Ok(Some(key(1)))),
            (failed(403), Ok(Some(key(1)))),
            (failed(503), Ok(Some(key(1)))),
            (served(2), Ok(Some(key(2)))),
        ];

        let (seam, last) = (Seam::real(), LastFilterKey::default());
        for (response, expected) in script {
            let read = last.refresh(&seam, &ApiServer(scripted_client([response.clone()]))).await;
            assert_eq!(read.map_err(|error| error.is_lasting()), expected, "{response:?}");
        }
    }
}
