//! The arguments of `COPY` and `ADD`.

use super::flags::Flags;
use super::here_documents::HereDocument;
use super::words;
use crate::error::{Error, Result};
use crate::pattern::Patterns;

/// `COPY` or `ADD`. The fields after the destination are its flags.
#[derive(Clone, Debug, Default)]
pub(crate) struct CopyCommand {
    pub(crate) is_add: bool,
    pub(crate) sources: Vec<CopySource>,
    pub(crate) destination: String,
    pub(crate) chown: Option<String>,
    pub(crate) chmod: Option<String>,
    pub(crate) link: bool,
    pub(crate) excludes: Vec<String>,
    pub(crate) from: Option<String>,
    pub(crate) parents: bool,
    pub(crate) checksum: Option<String>,
    pub(crate) keep_git_dir: Option<bool>,
    pub(crate) unpack: Option<bool>,
}

/// A source of `COPY` or `ADD`.
#[derive(Clone, Debug)]
pub(crate) enum CopySource {
    /// A path or a URL. Which one it is can depend on a variable.
    Location(String),
    Document(HereDocument),
}

impl CopyCommand {
    pub(super) fn parse(
        keyword: &str,
        flags: &mut Flags,
        arguments: &str,
        documents: Vec<HereDocument>,
    ) -> Result<Self> {
        let mut words = words::parse_list(arguments)?;
        let Some(destination) = words.pop().filter(|_| !words.is_empty()) else {
            return Err(Error::invalid(format!(
                "{keyword} requires at least two arguments: a source and a destination"
            )));
        };
        if HereDocument::parse(&destination).is_some() {
            return Err(Error::invalid(format!("{keyword} cannot accept a heredoc as a destination")));
        }

        let mut documents = documents.into_iter();
        let parse_source = |word: String| match HereDocument::parse(&word).and_then(|_| documents.next()) {
            Some(document) => CopySource::Document(document),
            None => CopySource::Location(word),
        };
        let sources = words.into_iter().map(parse_source).collect();
        if let Some(HereDocument { delimiter, .. }) = documents.next() {
            return Err(Error::invalid(format!(
                "the heredoc {delimiter:?} of {keyword} must be written without spaces"
            )));
        }

        let mut command = Self { is_add: keyword == "ADD", sources, destination, ..Self::default() };
        command.take_flags(flags)?;
        Ok(command)
    }

    fn take_flags(&mut self, flags: &mut Flags) -> Result<()> {
        self.chown = flags.string("chown")?;
        self.chmod = flags.string("chmod")?;
        self.link = flags.boolean("link")?.unwrap_or(false);
        self.excludes = flags.strings("exclude")?;
        Patterns::new(&self.excludes)?;

        if self.is_add {
            self.checksum = flags.string("checksum")?;
            self.keep_git_dir = flags.boolean("keep-git-dir")?;
            self.unpack = flags.boolean("unpack")?;
        } else {
            self.from = flags.string("from")?;
            self.parents = flags.boolean("parents")?.unwrap_or(false);
        }
        Ok(())
    }
}
