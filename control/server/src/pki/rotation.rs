//! The state of a rotation on one member: the new keys, and the stage that the member has reached.
//!
//! It is one file beside the old keys, so each stage takes effect atomically. The old files change only in the last stage.

use std::path::Path;

use api::meta::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::authority::{make_authority, read, write_private};
use super::verify::{remove, unusable};
use super::{
    AUTHORITIES, KeyFiles, PkiError, SERVICE_ACCOUNT, generate_service_account_key, shared_file, shared_files, sync_dir,
};

/// The file of a rotation in progress, and the version of its format.
const FILE: &str = "rotation.json";
const VERSION: u32 = 1;
/// File with the certificates of former `server` CAs, by which a member recognizes the token that it once joined with.
pub const RETIRED_SERVER_CAS: &str = "retired-server-cas.pem";

/// Stage of a rotation. Members in consecutive stages work together, so a stage begins when all have reached the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    /// The new keys are trusted as well, but sign nothing.
    Trust,
    /// Members, nodes, pods and the administrator get credentials from the new keys, and learn to trust both.
    Issue,
    /// The old keys are no longer trusted, and the API server presents certificates from the new CAs.
    Retire,
    /// The new keys have replaced the old ones. This is also the stage of a cluster that never rotated.
    Done,
}

/// The newest keys of a member, and their stage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyStatus {
    /// Digest of the keys.
    pub id: String,
    /// Their stage.
    pub stage: Stage,
}

impl KeyStatus {
    pub(super) fn of(keys: &KeyFiles, stage: Stage) -> Self {
        let digest = keys.values().fold(Sha256::new(), Digest::chain_update).finalize();
        Self { id: hex::encode(digest), stage }
    }

    /// The stages through which a member with this status goes to reach `wanted`; `None` if it must refuse. With `replaces`,
    /// it gives up another rotation whose keys it has not used yet.
    pub(crate) fn stages_to(&self, wanted: &Self, replaces: bool) -> Option<Vec<Stage>> {
        if self.id == wanted.id {
            let stages = [Stage::Issue, Stage::Retire, Stage::Done].into_iter();
            return Some(stages.filter(|stage| self.stage < *stage && *stage <= wanted.stage).collect());
        }
        let is_free = self.stage == Stage::Done || (replaces && self.stage == Stage::Trust);
        (is_free && wanted.stage <= Stage::Issue).then(|| vec![wanted.stage])
    }
}

/// New keys for a cluster, in one stage of their rotation.
#[derive(Clone, Serialize, Deserialize)]
pub struct Rotation {
    version: u32,
    /// The stage.
    pub stage: Stage,
    /// The new keys.
    pub keys: KeyFiles,
}

impl std::fmt::Debug for Rotation {
    /// Omits the keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rotation").field("stage", &self.stage).finish_non_exhaustive()
    }
}

impl Rotation {
    /// Generates all CAs and the key of service accounts.
    ///
    /// # Errors
    /// If the system has no randomness.
    pub fn generate(now: Timestamp) -> Result<Self, PkiError> {
        let mut keys = KeyFiles::from([(SERVICE_ACCOUNT.to_owned(), generate_service_account_key()?)]);
        for name in AUTHORITIES {
            let pair =
                make_authority(name, now).map_err(|source| PkiError::Issue { name: format!("{name}-ca"), source })?;
            keys.extend([(format!("{name}-ca.crt"), pair.certificate), (format!("{name}-ca.key"), pair.key)]);
        }
        Ok(Self { version: VERSION, stage: Stage::Trust, keys })
    }

    /// The same rotation in another stage.
    #[must_use]
    pub fn at(&self, stage: Stage) -> Self {
        Self { stage, ..self.clone() }
    }

    /// The status of a member that has reached this stage.
    #[must_use]
    pub fn status(&self) -> KeyStatus {
        KeyStatus::of(&self.keys, self.stage)
    }

    /// Whether this release reads its format.
    pub(crate) fn is_supported(&self) -> bool {
        self.version == VERSION
    }

    /// Reads the rotation in a directory of keys, if there is one.
    ///
    /// # Errors
    /// If its file is unreadable or damaged.
    pub fn read(dir: &Path) -> Result<Option<Self>, PkiError> {
        let path = dir.join(FILE);
        let parse = |text: String| {
            let rotation = serde_json::from_str(&text).ok().filter(Self::is_supported);
            rotation.ok_or_else(|| unusable(&path, "is damaged, or was written by a newer release"))
        };
        read(&path)?.map(parse).transpose()
    }

    /// Returns the rotation in progress. One whose last stage was interrupted is completed.
    pub(super) fn recover(dir: &Path) -> Result<Option<Self>, PkiError> {
        match Self::read(dir)? {
            Some(rotation) if rotation.stage == Stage::Done => rotation.replace_old_keys(dir).map(|()| None),
            rotation => Ok(rotation),
        }
    }

    /// Saves this stage durably. The last stage is completed by the next [`super::KeySet::open`].
    pub(crate) fn save(&self, dir: &Path) -> Result<(), PkiError> {
        let path = dir.join(FILE);
        let text = serde_json::to_string(self);
        let text =
            text.map_err(|error| PkiError::File { operation: "write", path: path.clone(), source: error.into() })?;
        write_private(&path, &text)
    }

    /// Can be repeated after an interruption, because the rotation's own file is removed last.
    fn replace_old_keys(&self, dir: &Path) -> Result<(), PkiError> {
        let old = read(&dir.join("server-ca.crt"))?.unwrap_or_default();
        let retired = read(&dir.join(RETIRED_SERVER_CAS))?.unwrap_or_default();
        if old != *shared_file(&self.keys, "server-ca.crt")? && !retired.contains(&old) {
            write_private(&dir.join(RETIRED_SERVER_CAS), &format!("{retired}{old}"))?;
        }

        for name in shared_files() {
            write_private(&dir.join(&name), shared_file(&self.keys, &name)?)?;
        }
        ["server.crt", "server.key"].into_iter().try_for_each(|name| remove(&dir.join(name)))?;
        sync_dir(dir)?;

        remove(&dir.join(FILE))?;
        sync_dir(dir)
    }
}

#[cfg(test)]
mod tests {
    use super::Stage::{Done, Issue, Retire, Trust};
    use super::*;
    use crate::pki::{KeySet, verify};

    #[test]
    fn a_member_never_goes_back_skips_no_retirement_and_follows_one_rotation() {
        let status = |id: &str, stage| KeyStatus { id: id.to_owned(), stage };
        for (own, wanted, replaces, expected) in [
            (("old", Done), ("a", Trust), false, Some(vec![Trust])),
            (("old", Done), ("a", Issue), false, Some(vec![Issue])),
            (("old", Done), ("a", Retire), true, None),
            (("a", Trust), ("a", Trust), false, Some(vec![])),
            (("a", Retire), ("a", Issue), true, Some(vec![])),
            (("a", Done), ("a", Trust), false, Some(vec![])),
            (("a", Issue), ("a", Done), false, Some(vec![Retire, Done])),
            (("a", Trust), ("b", Trust), false, None),
            (("a", Trust), ("b", Trust), true, Some(vec![Trust])),
            (("a", Issue), ("b", Trust), true, None),
        ] {
            let stages = status(own.0, own.1).stages_to(&status(wanted.0, wanted.1), replaces);
            assert_eq!(stages, expected, "{own:?} to {wanted:?}");
        }
    }

    #[test]
    fn an_interrupted_replacement_is_completed_and_a_damaged_rotation_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let (dir, now) = (directory.path(), Timestamp::from_second(1_800_000_000).unwrap());
        let old = KeySet::open(dir, now).unwrap();
        let old_serving = old.current().serving(&[], &[], now).unwrap();
        let rotation = Rotation::generate(now).unwrap().at(Done);

        // The crash left a new key beside its old certificate.
        rotation.save(dir).unwrap();
        write_private(&dir.join("server-ca.key"), &rotation.keys["server-ca.key"]).unwrap();
        assert_eq!(*KeySet::read(dir, now).unwrap().status(), rotation.status());
        verify(dir).unwrap();

        let new = KeySet::open(dir, now).unwrap();
        assert_eq!((new.status(), new.exportable_files()), (&rotation.status(), Some(&rotation.keys)));
        assert_ne!(new.current().serving(&[], &[], now).unwrap(), old_serving);
        assert_eq!(read(&dir.join(RETIRED_SERVER_CAS)).unwrap().unwrap(), old.current().server.certificate());
        assert!(!dir.join(FILE).exists());

        write_private(&dir.join(FILE), "").unwrap();
        assert!(verify(dir).unwrap_err().to_string().contains("rotation.json is damaged"));
    }
}
