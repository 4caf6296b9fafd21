//! Errors of Spin applications.

use std::io;

/// Maximum length in bytes of a line that an error quotes.
const MAX_QUOTED_LINE: usize = 200;

/// Result of this crate's functions.
pub type Result<T> = std::result::Result<T, Error>;

/// Reason why an application cannot be read, packaged or started.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The application needs a feature of Spin that Bireme does not have.
    #[error("{feature} is not supported: {remedy}")]
    Unsupported {
        /// The feature, by the name that the application uses.
        feature: String,
        /// The remedy.
        remedy: &'static str,
    },
    /// The application contradicts itself or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
    /// A variable has neither a value nor a default.
    #[error("the variable {0:?} is required: set the environment variable SPIN_VARIABLE_{upper}", upper = .0.to_ascii_uppercase())]
    MissingVariable(String),
    /// A part of the application does not have the expected fields.
    #[error("{part} is invalid")]
    Json {
        /// The part.
        part: String,
        /// Cause.
        #[source]
        source: serde_json::Error,
    },
    /// The manifest cannot be parsed.
    #[error("the manifest is invalid")]
    Toml(#[source] toml::de::Error),
    /// The manifest cannot be parsed at a line that is too long to be quoted.
    #[error("the manifest is invalid at line {line}, column {column}: {message}")]
    LongLine {
        /// Number of the line.
        line: usize,
        /// Position in the line.
        column: usize,
        /// The start of the parser's message.
        message: String,
    },
    /// A line that cannot be parsed has a character that looks like a space.
    #[error("line {0} has a no-break space (U+00A0): replace it with an ordinary space")]
    NoBreakSpace(usize, #[source] toml::de::Error),
    /// A file cannot be read or written.
    #[error("cannot {attempt}")]
    Io {
        /// The operation, and its file.
        attempt: String,
        /// Cause.
        #[source]
        source: io::Error,
    },
}

impl Error {
    /// Describes an error in the text of a manifest.
    pub(crate) fn syntax(text: &str, error: toml::de::Error) -> Self {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let index = before.matches('\n').count();
        // An error at the end of the text is shown in its last line.
        match text.lines().nth(index).or_else(|| text.lines().last()) {
            Some(line) if line.len() > MAX_QUOTED_LINE => Self::LongLine {
                line: index + 1,
                column: before.chars().rev().take_while(|character| *character != '\n').count() + 1,
                // The message can quote a key or a value.
                message: error.message().chars().take(MAX_QUOTED_LINE).collect(),
            },
            Some(line) if line.contains('\u{a0}') => Self::NoBreakSpace(index + 1, error),
            _ => Self::Toml(error),
        }
    }

    pub(crate) fn unsupported(feature: String, remedy: &'static str) -> Self {
        Self::Unsupported { feature, remedy }
    }

    pub(crate) fn too_many_components() -> Self {
        Self::Invalid(format!("the application has more than {} components: split it", crate::MAX_COMPONENTS))
    }

    pub(crate) fn json(part: impl Into<String>) -> impl FnOnce(serde_json::Error) -> Self {
        |source| Self::Json { part: part.into(), source }
    }

    pub(crate) fn io(attempt: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        |source| Self::Io { attempt: attempt.into(), source }
    }
}
