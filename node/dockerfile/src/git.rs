//! URLs of Git repositories, as build contexts and as sources of `ADD`.

use crate::error::{Error, ErrorKind, Result};
use crate::plan::GitUrl;
use crate::{go, path};

/// A Git URL with the options that its query can have.
#[derive(Debug)]
pub(crate) struct GitSource {
    pub(crate) repository: GitUrl,
    pub(crate) checksum: Option<String>,
    pub(crate) keep_git_dir: Option<bool>,
}

impl GitUrl {
    /// Parses the URL of a build context, such as `https://example.com/app.git#main:docs` or `git@example.com:app`.
    ///
    /// Returns `None` for other URLs, and for those with a part that `git` could mistake for an option. A `checksum` in the
    /// query becomes the revision, so that no other commit can be built.
    pub fn parse(url: &str) -> Option<Self> {
        let source = if url.starts_with("github.com/") {
            GitSource::parse(&format!("https://{url}"))
        } else {
            GitSource::parse(Some(url).filter(|url| is_git_url(url))?)
        };
        let GitSource { repository, checksum, .. } = source.ok()?;
        Some(Self { revision: checksum.or(repository.revision), ..repository })
    }
}

/// Whether a text has the form of a Git URL. An HTTP URL only counts if its path ends in `.git`.
pub(crate) fn is_git_url(url: &str) -> bool {
    let remote = url.split(['?', '#']).next().unwrap_or(url);
    if let Some((scheme, rest)) = remote.split_once("://") {
        return match scheme.to_ascii_lowercase().as_str() {
            "git" | "ssh" => true,
            "http" | "https" => rest.contains('/') && rest.ends_with(".git"),
            _ => false,
        };
    }

    let is_name = |name: &str, punctuation: &[u8]| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(&byte))
    };
    let login = remote.split_once(':').and_then(|(login, _)| login.split_once('@'));
    login.is_some_and(|(user, host)| is_name(user, b"-_") && is_name(host, b"-."))
}

impl GitSource {
    /// Parses `remote[?query][#revision[:directory]]`.
    pub(crate) fn parse(url: &str) -> Result<Self> {
        let (url, fragment) = url.split_once('#').unwrap_or((url, ""));
        let (remote, query) = url.split_once('?').unwrap_or((url, ""));
        let fragment = percent_decode(fragment)?;
        let (revision, directory) = fragment.split_once(':').unwrap_or((&fragment, ""));

        let [mut revision, mut directory] =
            [revision, directory].map(|part| (!part.is_empty()).then(|| part.to_owned()));
        let (mut checksum, mut keep_git_dir) = (None, None);
        for option in query.split('&').filter(|option| !option.is_empty()) {
            let (key, value) = option.split_once('=').unwrap_or((option, ""));
            let value = percent_decode(value)?;
            let switch = if value.is_empty() { Some(true) } else { go::parse_bool(&value) };
            match key {
                "keep-git-dir" if switch.is_some() => keep_git_dir = switch,
                "submodules" if switch == Some(true) => {}
                _ if value.is_empty() => return Err(unsupported_option(option)),
                "ref" => assign(&mut revision, "ref", value)?,
                "tag" => assign(&mut revision, "ref", qualify("refs/tags/", &value))?,
                "branch" => assign(&mut revision, "ref", qualify("refs/heads/", &value))?,
                "subdir" => assign(&mut directory, "subdir", value)?,
                "checksum" | "commit" => assign(&mut checksum, "checksum", value)?,
                _ => return Err(unsupported_option(option)),
            }
        }

        check_remote(remote)?;
        revision.iter().chain(&checksum).try_for_each(|revision| check_argument("revision", revision))?;
        let directory = path::resolve("/", &directory.unwrap_or_default()).split_off(1);
        Ok(Self { repository: GitUrl { remote: remote.to_owned(), revision, directory }, checksum, keep_git_dir })
    }
}

fn unsupported_option(option: &str) -> Error {
    Error::new(ErrorKind::Unsupported, format!("the option {option:?} in a Git URL is not supported"))
}

fn qualify(prefix: &str, name: &str) -> String {
    format!("{prefix}{}", name.strip_prefix(prefix).unwrap_or(name))
}

/// Sets an option that may be given twice, but only with the same value.
pub(crate) fn assign(option: &mut Option<String>, name: &str, value: String) -> Result<()> {
    if let Some(previous) = option.as_ref().filter(|previous| **previous != value) {
        return Err(Error::invalid(format!("{name} conflicts: {previous:?} vs {value:?}")));
    }
    *option = Some(value);
    Ok(())
}

/// Checks the parts of a remote that `git` passes to `ssh`.
fn check_remote(remote: &str) -> Result<()> {
    let (authority, path) = match remote.split_once("://") {
        Some((_, rest)) => (rest.split('/').next().unwrap_or(rest), ""),
        None => remote.split_once(':').unwrap_or((remote, "")),
    };
    let host = authority.rsplit('@').next().unwrap_or(authority);
    if host.is_empty() {
        return Err(Error::invalid("invalid Git URL: it has no host"));
    }
    [remote, authority, host, path].iter().try_for_each(|part| check_argument("remote", &percent_decode(part)?))
}

fn check_argument(name: &str, value: &str) -> Result<()> {
    if value.starts_with('-') || value.contains(char::is_control) {
        return Err(Error::invalid(format!(
            "invalid Git URL: its {name} starts with \"-\" or has a control character"
        )));
    }
    Ok(())
}

fn percent_decode(text: &str) -> Result<String> {
    let invalid = || Error::invalid("invalid Git URL: its percent-encoding is malformed");
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let (digits, rest) =
            part.split_at_checked(2).filter(|(digits, _)| !digits.starts_with('+')).ok_or_else(invalid)?;
        bytes.push(u8::from_str_radix(digits, 16).map_err(|_| invalid())?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).map_err(|_| invalid())
}
