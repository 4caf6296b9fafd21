//! Blob storage interfaces.

use super::HostInterface;

pub(super) const INTERFACES: &[HostInterface] = &[];
