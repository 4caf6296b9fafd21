//! PEM text of trust bundles and certificate chains.

use api::pem;

/// The text that a pod gets has exactly the certificates that the server has validated.
pub(crate) fn certificates(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let projected: String = pem::certificates(text).collect();
    let validated = pem::blocks(text).filter(|block| block.label == pem::CERTIFICATE);
    assert!(validated.map(|block| block.der).eq(pem::blocks(&projected).map(|block| block.der)), "{text:?}");
}
