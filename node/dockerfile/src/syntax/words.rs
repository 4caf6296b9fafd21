//! The ways in which instructions split their arguments.

use serde_json::Value;

use crate::error::{Error, Result};

/// Splits a text after its first word, and trims both parts.
pub(super) fn split_first(text: &str) -> (&str, &str) {
    let text = text.trim();
    text.split_once(is_blank).map_or((text, ""), |(first, rest)| (first, rest.trim_start()))
}

/// Splits a text at blanks, also within quotes.
pub(super) fn split_plain(text: &str) -> Vec<String> {
    text.split(is_blank).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Splits a text at blanks that are neither quoted nor escaped. The words keep their quotes and escapes.
pub(super) fn split_quoted(text: &str, escape: char) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (word, tail) = split_first_quoted(rest, escape);
        words.push(word);
        rest = tail;
    }
    words
}

/// Splits a text at the first blank that is neither quoted nor escaped.
pub(super) fn split_first_quoted(text: &str, escape: char) -> (&str, &str) {
    let mut quoting = Quoting::new(escape);
    let end = text.find(|character| quoting.classify(character) == Role::Separator).unwrap_or(text.len());
    (&text[..end], text[end..].trim_start())
}

/// Removes quotes and escapes. Returns `None` if a quote is not closed.
pub(super) fn unquote(word: &str, escape: char) -> Option<String> {
    let mut quoting = Quoting::new(escape);
    let text = word.chars().filter(|character| quoting.classify(*character) != Role::Syntax).collect();
    quoting.open_quote.is_none().then_some(text)
}

/// Parses a JSON array of strings. Returns `None` if the text is not a JSON array, which makes it the shell form.
pub(super) fn parse_json(text: &str) -> Result<Option<Vec<String>>> {
    let Ok(items) = serde_json::from_str::<Vec<Value>>(text) else { return Ok(None) };
    let strings = items.iter().map(|item| item.as_str().map(str::to_owned)).collect::<Option<_>>();
    strings
        .map(Some)
        .ok_or_else(|| Error::invalid("when using JSON array syntax, arrays must be comprised of strings only"))
}

/// Parses a JSON array of strings, or words that are separated by blanks.
pub(super) fn parse_list(text: &str) -> Result<Vec<String>> {
    Ok(parse_json(text)?.unwrap_or_else(|| split_plain(text)))
}

fn is_blank(character: char) -> bool {
    character.is_ascii_whitespace() || character == '\x0b'
}

/// The function of a character in a text with quotes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Content,
    /// A quote or an escape character.
    Syntax,
    /// White space between words.
    Separator,
}

/// The state of quotes and escapes while a text is read.
struct Quoting {
    escape: char,
    open_quote: Option<char>,
    is_escaped: bool,
}

impl Quoting {
    fn new(escape: char) -> Self {
        Self { escape, open_quote: None, is_escaped: false }
    }

    fn classify(&mut self, character: char) -> Role {
        if std::mem::take(&mut self.is_escaped) {
            return Role::Content;
        }
        match (self.open_quote, character) {
            (Some(quote), _) if character == quote => self.open_quote = None,
            (None | Some('"'), _) if character == self.escape => self.is_escaped = true,
            (None, '\'' | '"') => self.open_quote = Some(character),
            (None, _) if character.is_whitespace() => return Role::Separator,
            _ => return Role::Content,
        }
        Role::Syntax
    }
}
