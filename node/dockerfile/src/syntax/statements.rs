//! Splits a file into statements: joins continuation lines, drops comments and collects here-documents.

use std::borrow::Cow;

use super::directives;
use super::here_documents::{self, HereDocument};
use crate::error::{Error, Result};
use crate::lint::{CheckSettings, Linter, Rule};
use crate::plan::Lines;

/// The text of one instruction.
#[derive(Debug)]
pub(super) struct Statement {
    /// The joined lines, without the content of here-documents.
    pub(super) text: String,
    pub(super) lines: Lines,
    pub(super) documents: Vec<HereDocument>,
}

/// A reader of statements.
pub(super) struct Statements<'a> {
    rest: &'a [u8],
    /// Number of the last line that was read.
    line: usize,
    /// Whether all lines so far were parser directives.
    is_in_header: bool,
    escape: char,
    linter: &'a mut Linter,
}

impl<'a> Statements<'a> {
    pub(super) fn new(content: &'a [u8], escape: char, linter: &'a mut Linter) -> Self {
        Self { rest: content, line: 0, is_in_header: true, escape, linter }
    }

    /// Returns the next statement, or `None` at the end of the file.
    pub(super) fn read(&mut self) -> Result<Option<Statement>> {
        let mut text = String::new();
        let mut first_line = None;
        let mut local_checks = None;
        let mut has_crlf = false;
        while let Some(bytes) = self.read_line() {
            let line = String::from_utf8_lossy(trim_line_ending(bytes));
            let directive = directives::split(&line);
            self.is_in_header &= directive.is_some();
            if line.trim_start().starts_with('#') {
                if let Some(("check", value)) = directive.filter(|_| !self.is_in_header && first_line.is_none()) {
                    // Below the directives, a malformed setting is just a comment.
                    local_checks = CheckSettings::parse(value).ok();
                }
                continue;
            }
            if line.trim().is_empty() {
                if let Some(first) = first_line {
                    self.linter.report(
                        Rule::NoEmptyContinuation,
                        Lines::single(first),
                        "an empty line continues this instruction",
                    );
                }
                continue;
            }

            let first = *first_line.get_or_insert(self.line);
            if matches!(line, Cow::Owned(_)) {
                let message = "bytes that are not UTF-8 were replaced; save the Dockerfile as UTF-8";
                self.linter.report(Rule::InvalidEncoding, Lines::single(first), message);
            }
            has_crlf = bytes.ends_with(b"\r\n");
            let continued = self.strip_continuation(&line);
            text.push_str(continued.unwrap_or(&line));
            if continued.is_none() {
                break;
            }
        }

        let Some(first) = first_line else { return Ok(None) };
        if let Some(checks) = local_checks {
            self.linter.configure_line(first, checks);
        }

        let mut documents = here_documents::find(&text);
        let result = documents.iter_mut().try_for_each(|document| self.read_content(document, has_crlf));
        let lines = Lines { first, last: self.line };
        result.map_err(|error| error.at(lines))?;
        Ok(Some(Statement { text: text.trim().to_owned(), lines, documents }))
    }

    /// Returns the next line, including its ending.
    fn read_line(&mut self) -> Option<&'a [u8]> {
        let line = self.rest.split_inclusive(|byte| *byte == b'\n').next()?;
        self.rest = &self.rest[line.len()..];
        self.line += 1;
        Some(line)
    }

    /// Returns a line without its final escape character, if it has one that is not itself escaped.
    fn strip_continuation<'line>(&self, line: &'line str) -> Option<&'line str> {
        line.trim_end_matches([' ', '\t']).strip_suffix(self.escape).filter(|line| !line.ends_with(self.escape))
    }

    /// Reads the lines of a here-document and its delimiter.
    fn read_content(&mut self, document: &mut HereDocument, has_crlf: bool) -> Result<()> {
        while let Some(line) = self.read_line() {
            if document.unindent(trim_line_ending(line)) == document.delimiter.as_bytes() {
                return Ok(());
            }
            // A checkout on Windows must build the same image, and shells do not accept carriage returns.
            match line.strip_suffix(b"\r\n").filter(|_| has_crlf) {
                Some(line) => document.raw_content.extend(line.iter().chain(b"\n")),
                None => document.raw_content.extend(line),
            }
        }
        Err(Error::invalid(format!(
            "unterminated heredoc: end it with a line that has only {:?}, without spaces",
            document.delimiter
        )))
    }
}

fn trim_line_ending(mut line: &[u8]) -> &[u8] {
    while let [rest @ .., b'\r' | b'\n'] = line {
        line = rest;
    }
    line
}
