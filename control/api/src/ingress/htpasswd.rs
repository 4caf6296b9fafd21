//! Users and password hashes in the Secrets of basic authentication.

use std::collections::BTreeMap;

use std_ext::CollectBTree;

/// Key of the htpasswd file in a Secret.
pub const FILE_KEY: &str = "auth";

/// The format of a password hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashFormat {
    /// `$2a$`, `$2b$`, `$2x$` or `$2y$`.
    Bcrypt,
    /// `$1$`, or `$apr1$` of the Apache HTTP Server.
    Md5Crypt,
    /// `$5$`.
    Sha256Crypt,
    /// `$6$`.
    Sha512Crypt,
    /// `{SHA}`, or `{SSHA}` with a salt.
    Sha1,
    /// `{PLAIN}`.
    Plain,
}

impl HashFormat {
    /// The format of a hash; `None` if no password can match it.
    #[must_use]
    pub fn of(hash: &str) -> Option<Self> {
        let prefixes = [
            ("$2", Self::Bcrypt),
            ("$1$", Self::Md5Crypt),
            ("$apr1$", Self::Md5Crypt),
            ("$5$", Self::Sha256Crypt),
            ("$6$", Self::Sha512Crypt),
            ("{SHA}", Self::Sha1),
            ("{SSHA}", Self::Sha1),
            ("{PLAIN}", Self::Plain),
        ];
        prefixes.into_iter().find(|(prefix, _)| hash.starts_with(prefix)).map(|(_, format)| format)
    }
}

/// Hashes by user, from the data of a Secret: an htpasswd file in [`FILE_KEY`], or a user as each key.
#[must_use]
pub fn users(data: &BTreeMap<String, Vec<u8>>, is_map: bool) -> BTreeMap<String, String> {
    // A comment may follow the hash.
    let hash = |text: &str| text.split(':').next().unwrap_or_default().trim().to_owned();
    if is_map {
        return data.iter().map(|(user, text)| (user.clone(), hash(&String::from_utf8_lossy(text)))).collect_btree();
    }

    let file = data.get(FILE_KEY).map(|file| String::from_utf8_lossy(file)).unwrap_or_default();
    let lines = file.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    // In reverse, because the first line of a user counts.
    lines
        .rev()
        .filter_map(|line| line.split_once(':'))
        .map(|(user, text)| (user.to_owned(), hash(text)))
        .collect_btree()
}
