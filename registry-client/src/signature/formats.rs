//! The two formats of cosign's signatures: simple signing (cosign 2), and Sigstore bundles (cosign 3).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::PublicKey;
use crate::digest::Digest;
use crate::manifest::Descriptor;

/// Media type of a layer that is the signed payload.
const SIMPLE_SIGNING: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
/// Annotation of that layer with the signature.
const SIGNATURE: &str = "dev.cosignproject.cosign/signature";
/// Type of that payload.
const IMAGE_SIGNATURE: &str = "cosign container image signature";

/// Beginning of the media types of all versions of bundles.
const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";
/// Type of the payload in a bundle's envelope.
const IN_TOTO: &str = "application/vnd.in-toto+json";
/// Predicate of a plain signature. Attestations, such as a failed vulnerability scan, have others and approve nothing.
const SIGN_PREDICATE: &str = "https://sigstore.dev/cosign/sign/v1";

/// Maximum size of a signature's layer, in bytes.
const LENGTH_MAX: u64 = 1 << 20;

/// Whether a layer may be a signature.
pub(super) fn is_signature(layer: &Descriptor) -> bool {
    layer.size <= LENGTH_MAX && (layer.media_type == SIMPLE_SIGNING || layer.media_type.starts_with(BUNDLE))
}

/// Returns the key that has signed `subject` in a layer with this content.
pub(super) fn signer<'a>(
    layer: &Descriptor,
    content: &[u8],
    subject: &Digest,
    keys: &'a [PublicKey],
) -> Option<&'a PublicKey> {
    let document: Value = serde_json::from_slice(content).ok()?;
    if layer.media_type != SIMPLE_SIGNING {
        return envelope_signer(&document["dsseEnvelope"], subject, keys);
    }

    let (claims, signature) = (&document["critical"], layer.annotations.get(SIGNATURE)?);
    let is_about_subject =
        claims["type"] == IMAGE_SIGNATURE && claims["image"]["docker-manifest-digest"] == subject.as_str();
    keys.iter().find(|key| is_about_subject && key.verifies(content, signature))
}

/// Returns the key that has signed `subject` in a DSSE envelope.
fn envelope_signer<'a>(envelope: &Value, subject: &Digest, keys: &'a [PublicKey]) -> Option<&'a PublicKey> {
    let payload = STANDARD.decode(envelope["payload"].as_str()?).ok()?;
    let statement: Value = serde_json::from_slice(&payload).ok()?;
    let is_about_subject = statement["predicateType"] == SIGN_PREDICATE
        && statement["subject"].as_array()?.iter().any(|one| one["digest"]["sha256"] == subject.hex());

    // DSSE signs the payload together with its type. A bundle has exactly one signature.
    let header = format!("DSSEv1 {} {IN_TOTO} {} ", IN_TOTO.len(), payload.len());
    let message = [header.as_bytes(), &payload].concat();
    let signature = envelope["signatures"][0]["sig"].as_str()?;
    keys.iter().find(|key| is_about_subject && key.verifies(&message, signature))
}
