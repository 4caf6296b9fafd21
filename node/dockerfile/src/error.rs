//! Errors, and suggestions for misspelled names.

use crate::plan::Lines;

/// Maximum number of edits between a name and the one that is suggested for it.
const SUGGESTION_DISTANCE_MAX: usize = 2;
/// Maximum length of a name that gets a suggestion. Comparing takes quadratic time.
const SUGGESTION_LENGTH_MAX: usize = 64;

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// A problem with a Dockerfile, a pattern or an option of the build.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    lines: Option<Lines>,
}

/// The sentence that ends each refusal of a feature that BuildKit has.
pub const BUILDKIT_ADVICE: &str =
    "To build with BuildKit itself, run `docker buildx create --use --driver docker-container`";

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The input breaks a rule of the language.
    Invalid,
    /// The input uses a feature of BuildKit that Bireme does not have.
    Unsupported,
    /// The input exceeds a limit.
    TooLarge,
    /// A build check failed, and the Dockerfile asks to treat that as an error.
    FailedCheck,
}

impl Error {
    /// The category.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// The lines that cause the error, if it has a position.
    pub fn lines(&self) -> Option<Lines> {
        self.lines
    }

    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let message = message.into();
        let message = if kind == ErrorKind::Unsupported { format!("{message}. {BUILDKIT_ADVICE}") } else { message };
        Self { kind, message, lines: None }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    /// Sets the position.
    pub(crate) fn at(self, lines: Lines) -> Self {
        Self { lines: Some(lines), ..self }
    }

    /// Puts the operation that failed in front of the message.
    pub(crate) fn context(self, operation: &str) -> Self {
        Self { message: format!("{operation}: {}", self.message), ..self }
    }

    /// Adds the candidate that is closest to a misspelled name, if one is close.
    pub(crate) fn suggest<'a>(mut self, name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Self {
        let closest = candidates
            .into_iter()
            .filter(|candidate| name.len().max(candidate.len()) <= SUGGESTION_LENGTH_MAX)
            .map(|candidate| (edit_distance(name, candidate), candidate))
            .min_by_key(|(distance, _)| *distance);
        if let Some((..=SUGGESTION_DISTANCE_MAX, candidate)) = closest {
            self.message.push_str(&format!(" (did you mean {candidate}?)"));
        }
        self
    }
}

/// The Levenshtein distance, ignoring case.
fn edit_distance(left: &str, right: &str) -> usize {
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for left_byte in left.bytes() {
        let mut diagonal = row[0];
        row[0] += 1;
        for (column, right_byte) in right.bytes().enumerate() {
            let substitution = diagonal + usize::from(!left_byte.eq_ignore_ascii_case(&right_byte));
            diagonal = row[column + 1];
            row[column + 1] = substitution.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[right.len()]
}
