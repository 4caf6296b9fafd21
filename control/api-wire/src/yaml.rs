//! Text that people and tools write: YAML and JSON, read as kubectl and the libraries of Kubernetes read it.
//!
//! These are libraries for YAML 1.1, with a few habits of their own: `0755` is 493, `yes` is true, and `<<` merges maps.
//! A file may also contain several JSON objects one after another, or be saved by an editor of Windows.

mod config;
mod encoding;
mod escapes;
mod json_stream;
pub(crate) mod locate;
mod reader;
mod scalar;
mod write;

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use granit_parser::{ErrorKind, Parser};
use serde_json::Value;

pub use config::{ConfigError, decode_config, read_config};
use scalar::Scalars;
pub use write::{WriteError, write, write_json};

/// Most values and bytes of text that aliases may add to a text. A few lines could expand to gigabytes otherwise.
const EXPANSION_MAX: usize = 8 << 20;
/// Most lists and maps inside each other: as many as readers of JSON accept.
const DEPTH_MAX: usize = 127;
/// Most bytes that are read again because of escapes that only Go's parser knows.
const READ_AGAIN_MAX: usize = 32 << 20;

/// A document of a text.
#[derive(Clone, Debug, PartialEq)]
pub struct Document {
    /// The value.
    pub value: Value,
    /// Line on which it begins, from 1 on.
    pub line: usize,
    /// Paths of fields that occur twice; the value has the last one.
    pub duplicates: Vec<String>,
}

/// Text that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct SyntaxError {
    /// Line of the cause, from 1 on.
    pub line: usize,
    /// Description of what is wrong there.
    pub cause: SyntaxErrorCause,
}

/// Reason why a text cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SyntaxErrorCause {
    /// The text follows neither grammar; this is what the parser of YAML says.
    #[error("{}", describe(.0))]
    Yaml(ErrorKind),
    /// The text begins like JSON and breaks its grammar, with the words of Kubernetes.
    #[error("{0}")]
    Json(String),
    /// The tag of a value contradicts its text.
    #[error("`{0}` does not match its tag !!{1}")]
    Tag(String, &'static str),
    /// Infinity, or not a number.
    #[error("`{0}` cannot be represented as a JSON number: quote it if it is a string")]
    NotFinite(String),
    /// A key is a list, a map or null.
    #[error("{0} is used as a key: quote strings that begin with {{ or [, and render templates first")]
    Key(&'static str),
    /// The value of `<<` is no map.
    #[error("the value of << must be a map or a list of maps")]
    Merge,
    /// An alias refers to a value that contains the alias.
    #[error("the alias refers to a value that contains it")]
    Recursion,
    /// The aliases expand to more than [`EXPANSION_MAX`].
    #[error("the aliases expand to more than {} MiB: use fewer aliases", EXPANSION_MAX >> 20)]
    Expansion,
    /// The text is nested deeper than [`DEPTH_MAX`].
    #[error("more than {DEPTH_MAX} lists and maps are nested here")]
    Depth,
    /// The line begins with `---`, and text follows at once.
    #[error("a document separator must be --- on a line of its own, but found `{0}`")]
    Separator(String),
    /// The text has bytes that are no UTF-8.
    #[error("a character is not encoded in UTF-8: save the file as UTF-8")]
    Encoding,
    /// There is a second document where only one is read.
    #[error("another document begins here, but only one is allowed: remove it, or the separator --- before it")]
    SecondDocument,
}

/// Describes frequent mistakes more plainly than the parser.
fn describe(kind: &ErrorKind) -> String {
    match kind {
        ErrorKind::TabInBlockIndentation | ErrorKind::TabInIndentation | ErrorKind::TabNotAllowed => {
            "a tab is used for indentation; YAML allows only spaces".to_owned()
        }
        ErrorKind::SimpleKeyExpected => "did not find expected ':' after a key".to_owned(),
        ErrorKind::ExpectedDocumentStart => {
            "the document ends before this line: correct its indentation, or put a line with --- before it".to_owned()
        }
        kind => kind.to_string(),
    }
}

/// Reads all documents of a text. Empty ones are left out.
///
/// # Errors
/// For the first document that cannot be read.
pub fn read_documents(text: &[u8]) -> Result<Vec<Document>, SyntaxError> {
    let text = encoding::decode(text);
    let json = json_stream::read(&text)?;
    let mut documents = json.documents;
    let rest = text.text.get(json.end..).unwrap_or_default();
    if rest.trim().is_empty() {
        return Ok(documents);
    }

    let lines_before = text.text.len() - rest.len();
    let lines_before = text.text.get(..lines_before).unwrap_or_default().matches('\n').count();
    match read_yaml(rest, lines_before, text.has_replacements, Scalars::Typed) {
        Ok(read) => documents.extend(read),
        // A text that begins like JSON is JSON with a mistake, unless it makes sense for longer as YAML.
        Err(error) => {
            let is_json =
                |json: &SyntaxError| json.line >= error.line && matches!(error.cause, SyntaxErrorCause::Yaml(_));
            return Err(json.error.filter(is_json).unwrap_or(error));
        }
    }
    Ok(documents)
}

fn read_yaml(
    text: &str,
    lines_before: usize,
    has_replacements: bool,
    scalars: Scalars,
) -> Result<Vec<Document>, SyntaxError> {
    let mut options = granit_parser::Options::default();
    options.set_emit_comments(false);
    let mut text = Cow::Borrowed(text);
    let mut read_again = 0;
    loop {
        let (error, quote) = {
            let events = Parser::new_from_str_with_options(&text, options.clone());
            let mut reader = reader::Reader::new(events, lines_before, has_replacements, scalars);
            match reader.read_documents() {
                Ok(documents) => return Ok(documents),
                Err(error) => (error, reader.unknown_escape()),
            }
        };

        // The parser rejects `\'` in double quotes. The string is repaired and the text parsed again, up to a limit.
        read_again += text.len();
        let quote = quote.filter(|_| read_again <= READ_AGAIN_MAX);
        let repaired = quote.and_then(|quote| escapes::without_escaped_apostrophes(&text, quote));
        text = Cow::Owned(repaired.ok_or(error)?);
    }
}

/// Reads the only document of a text, which is null if the text is empty.
///
/// # Errors
/// When it cannot be read, or another one follows.
pub fn read_document(text: &[u8]) -> Result<Document, SyntaxError> {
    only_document(read_documents(text)?)
}

fn only_document(documents: Vec<Document>) -> Result<Document, SyntaxError> {
    let mut documents = documents.into_iter();
    let first = documents.next().unwrap_or(Document { value: Value::Null, line: 1, duplicates: Vec::new() });
    match documents.next() {
        Some(Document { line, .. }) => Err(SyntaxError { line, cause: SyntaxErrorCause::SecondDocument }),
        None => Ok(first),
    }
}
