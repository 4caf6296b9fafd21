//! Here-documents of `RUN`, `COPY` and `ADD`.

use super::directives::DEFAULT_ESCAPE;
use super::words;
use crate::error::{Error, Result};
use crate::path;

/// A `<<DELIMITER` with its content.
#[derive(Clone, Debug)]
pub(crate) struct HereDocument {
    pub(crate) delimiter: String,
    /// Whether the delimiter has quotes, which turn off the expansion of variables.
    pub(crate) is_quoted: bool,
    /// Whether it starts with `<<-`.
    strips_tabs: bool,
    /// The lines as they were written.
    pub(super) raw_content: Vec<u8>,
}

impl HereDocument {
    /// Parses a redirection such as `<<EOF`, `3<<-"EOF"` or `<< EOF`. The result has no content yet.
    pub(super) fn parse(redirection: &str) -> Option<Self> {
        let (strips_tabs, word) = split_operator(redirection)?;
        let word = word.trim_start();
        if word.contains('<') || words::split_quoted(word, DEFAULT_ESCAPE).len() != 1 {
            return None;
        }
        let delimiter = words::unquote(word, DEFAULT_ESCAPE).filter(|delimiter| !delimiter.is_empty())?;
        let is_quoted = word.matches(['\'', '"']).count() != delimiter.matches(['\'', '"']).count();
        Some(Self { delimiter, is_quoted, strips_tabs, raw_content: Vec::new() })
    }

    /// The content, without leading tabs after `<<-`.
    pub(crate) fn content(&self) -> Vec<u8> {
        self.raw_content.split_inclusive(|byte| *byte == b'\n').flat_map(|line| self.unindent(line)).copied().collect()
    }

    /// The name of the file that holds the content. It has no slash, so it cannot lead to another directory.
    pub(crate) fn file_name(&self) -> Result<String> {
        path::file_name(&self.delimiter).ok_or_else(|| {
            Error::invalid(format!("the heredoc delimiter {:?} is not a valid file name", self.delimiter))
        })
    }

    /// Removes the leading tabs of a line after `<<-`.
    pub(super) fn unindent<'a>(&self, line: &'a [u8]) -> &'a [u8] {
        &line[line.iter().take_while(|byte| self.strips_tabs && **byte == b'\t').count()..]
    }
}

/// Returns the here-documents that a statement opens.
pub(super) fn find(statement: &str) -> Vec<HereDocument> {
    let keyword = statement.split_whitespace().find(|word| !word.eq_ignore_ascii_case("ONBUILD")).unwrap_or_default();
    if !statement.contains("<<") || !["RUN", "COPY", "ADD"].iter().any(|name| keyword.eq_ignore_ascii_case(name)) {
        return Vec::new();
    }

    let mut documents = Vec::new();
    let mut words = words::split_quoted(statement, DEFAULT_ESCAPE).into_iter();
    while let Some(word) = words.next() {
        // In the shell's arithmetic, `<<` is a shift.
        if word.contains("$((") && !word.contains("))") {
            words.find(|word| word.contains("))"));
            continue;
        }

        let is_bare_operator = split_operator(word).is_some_and(|(_, delimiter)| delimiter.is_empty());
        let delimiter = if is_bare_operator { words.next() } else { None };
        documents.extend(HereDocument::parse(format!("{word} {}", delimiter.unwrap_or_default()).trim_end()));
    }
    documents
}

/// Returns a command followed by its here-documents, as a shell expects them.
pub(crate) fn append(command: &str, documents: &[HereDocument]) -> String {
    let parts = documents
        .iter()
        .map(|document| format!("\n{}{}", String::from_utf8_lossy(&document.raw_content), document.delimiter));
    command.to_owned() + &parts.collect::<String>()
}

/// Returns whether a redirection strips tabs, and the text after its operator.
fn split_operator(redirection: &str) -> Option<(bool, &str)> {
    let rest = redirection.trim_start_matches(|character: char| character.is_ascii_digit()).strip_prefix("<<")?;
    Some(rest.strip_prefix('-').map_or((false, rest), |rest| (true, rest)))
}
