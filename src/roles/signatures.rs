//! The section `signatures` of the configuration file: cosign signatures that images and plugins must have.

use anyhow::Context;
use registry_client::signature::{SignaturePolicy, SignatureRules};
use serde::Deserialize;

/// The section as it is written.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct SignaturesSection {
    images: SignatureRules,
    plugins: SignatureRules,
}

/// The policies with their keys. The parent process reads the key files, which the server's user may not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Signatures {
    pub(crate) images: SignaturePolicy,
    pub(crate) plugins: SignaturePolicy,
}

impl SignaturesSection {
    /// Checks the rules, and reads their keys.
    pub(crate) fn resolve(&self, has_external_runtime: bool) -> anyhow::Result<Signatures> {
        let images = self.images.load().context("signatures: images")?;
        anyhow::ensure!(
            images.is_empty() || !has_external_runtime,
            "signatures: images cannot be enforced with `runtime`, which pulls images itself: configure that runtime instead"
        );
        Ok(Signatures { images, plugins: self.plugins.load().context("signatures: plugins")? })
    }
}
