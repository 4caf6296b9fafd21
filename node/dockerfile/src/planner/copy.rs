//! Plans `COPY` and `ADD`.

use super::stage::{Effect, StagePlanner};
use crate::error::{Error, Result};
use crate::git::{self, GitSource};
use crate::plan::{Action, Copy, Input, Mode, Source};
use crate::syntax::copy::{CopyCommand, CopySource};
use crate::syntax::here_documents::HereDocument;

/// The algorithms of `--checksum`, with the number of hexadecimal digits of their digests.
const DIGESTS: [(&str, usize); 3] = [("sha256", 64), ("sha384", 96), ("sha512", 128)];

impl StagePlanner<'_> {
    pub(super) fn copy(&mut self, command: &CopyCommand) -> Result<Effect> {
        let owner = self.expand_flag(command.chown.as_deref())?;
        let mode = self.expand_flag(command.chmod.as_deref())?;
        let checksum = self.expand_flag(command.checksum.as_deref())?;
        let destination = self.expand(&command.destination)?;
        if checksum.is_some() && command.sources.len() > 1 {
            return Err(Error::invalid("checksum can't be specified for multiple sources"));
        }

        let mut history = vec![if command.is_add { "ADD" } else { "COPY" }.to_owned()];
        history.extend(command.parents.then(|| "--parents".to_owned()));
        history.extend(owner.as_ref().map(|owner| format!("--chown={owner}")));
        history.extend(mode.as_ref().map(|mode| format!("--chmod={mode}")));

        let mut inputs = Vec::new();
        for source in &command.sources {
            let (input, name) = match source {
                CopySource::Document(document) => (self.inline_input(document)?, format!("<<{}", document.delimiter)),
                CopySource::Location(word) => {
                    let location = self.expand(word)?;
                    (located_input(&location, command, checksum.clone())?, location)
                }
            };
            if checksum.is_some() && matches!(input, Input::Path { .. } | Input::Inline { .. }) {
                return Err(Error::invalid("checksum requires HTTP(S) or Git sources"));
            }
            inputs.push(input);
            history.push(name);
        }

        let copy = Copy {
            from: self.source(command.from.as_deref())?.unwrap_or(Source::Main),
            inputs,
            destination: self.destination(&destination),
            owner,
            mode: mode.as_deref().map(Mode::parse).transpose()?,
            excludes: command.excludes.clone(),
            is_linked: command.link,
            keeps_parents: command.parents,
        };
        Ok(Effect { created_by: format!("{} {destination} # buildkit", history.join(" ")), action: Action::Copy(copy) })
    }

    fn inline_input(&mut self, document: &HereDocument) -> Result<Input> {
        let mut content = document.content();
        if !document.is_quoted {
            let text = String::from_utf8(content).map_err(|_| {
                Error::invalid(format!(
                    "the heredoc is not valid UTF-8: write <<\"{}\" to copy it as it is",
                    document.delimiter
                ))
            })?;
            content = self.expand_document(&text)?.into_bytes();
        }
        Ok(Input::Inline { name: document.file_name()?, content })
    }

    fn destination(&self, written: &str) -> String {
        let mut destination = self.absolute(written);
        let is_directory = matches!(written.rsplit('/').next(), Some("" | "." | ".."));
        if is_directory && !destination.ends_with('/') {
            destination.push('/');
        }
        destination
    }
}

/// Returns the input for a path, a URL or a Git repository.
fn located_input(location: &str, command: &CopyCommand, checksum: Option<String>) -> Result<Input> {
    let is_http = location.starts_with("http://") || location.starts_with("https://");
    match (git::is_git_url(location), is_http) {
        (false, false) => {
            Ok(Input::Path { pattern: location.to_owned(), unpack: command.unpack.unwrap_or(command.is_add) })
        }
        (true, _) if !command.is_add => Err(Error::invalid("source can't be a git ref for COPY: use ADD")),
        (false, true) if !command.is_add => Err(Error::invalid("source can't be a URL for COPY: use ADD")),
        (true, _) => git_input(location, command.keep_git_dir, checksum),
        (false, true) => {
            checksum.as_deref().map(check_digest).transpose()?;
            Ok(Input::Url { url: location.to_owned(), checksum, unpack: command.unpack.unwrap_or(false) })
        }
    }
}

/// Combines the options in a Git URL with those in flags.
fn git_input(url: &str, keep_git_dir: Option<bool>, mut checksum: Option<String>) -> Result<Input> {
    let source = GitSource::parse(url)?;
    if keep_git_dir.zip(source.keep_git_dir).is_some_and(|(flag, query)| flag != query) {
        return Err(Error::invalid("--keep-git-dir conflicts with keep-git-dir in the URL"));
    }
    if let Some(commit) = source.checksum {
        git::assign(&mut checksum, "checksum", commit)?;
    }
    if let Some(commit) = checksum.as_deref().filter(|commit| !is_hexadecimal(commit)) {
        return Err(Error::invalid(format!("invalid checksum {commit:?}: use the hash of a commit, or its beginning")));
    }

    let keep_git_dir = keep_git_dir.or(source.keep_git_dir).unwrap_or(false);
    Ok(Input::Git { repository: source.repository, checksum, keep_git_dir })
}

fn check_digest(digest: &str) -> Result<()> {
    match digest.split_once(':') {
        Some((algorithm, digits)) if DIGESTS.contains(&(algorithm, digits.len())) && is_hexadecimal(digits) => Ok(()),
        _ => Err(Error::invalid(format!(
            "invalid checksum {digest:?}: use sha256: followed by 64 lower-case hexadecimal digits"
        ))),
    }
}

fn is_hexadecimal(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}
