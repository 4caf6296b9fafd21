//! Patterns of `.dockerignore` and `--exclude`, and wildcards in the sources of `COPY`.
//!
//! The rules differ from Git's: a pattern is anchored at the root, it also matches everything below a matching directory,
//! and the last matching pattern decides.

use crate::error::{Error, Result};
use crate::path;
use crate::plan::Lines;
use crate::syntax::encoding;
use crate::wildcard::{Matcher, Token, parse_path_pattern};

/// An ordered list of patterns that exclude files, and of exceptions from them.
#[derive(Clone, Debug, Default)]
pub struct Patterns(Vec<Pattern>);

#[derive(Clone, Debug)]
struct Pattern {
    /// The clean pattern, without `!`.
    text: String,
    is_exception: bool,
    tokens: Vec<Token>,
    /// Text that every matching path contains. Searching for it rejects most paths quickly.
    literal: String,
}

impl Patterns {
    /// Parses a `.dockerignore` file.
    pub fn parse_ignore_file(content: &[u8]) -> Result<Self> {
        let content = String::from_utf8_lossy(encoding::check("the .dockerignore file", content)?);
        let lines = content.lines().zip(1..).filter(|(line, _)| !line.starts_with('#') && !line.trim().is_empty());
        let patterns =
            lines.map(|(line, number)| Pattern::parse(line).map_err(|error| error.at(Lines::single(number))));
        patterns.collect::<Result<_>>().map(Self)
    }

    /// Parses the values of `--exclude`.
    pub fn new(texts: &[String]) -> Result<Self> {
        let texts = texts.iter().filter(|text| !text.trim().is_empty());
        texts.map(|text| Pattern::parse(text)).collect::<Result<_>>().map(Self)
    }

    /// The clean patterns. Exceptions start with `!`.
    pub fn texts(&self) -> Vec<String> {
        self.0
            .iter()
            .map(|pattern| format!("{}{}", if pattern.is_exception { "!" } else { "" }, pattern.text))
            .collect()
    }

    /// Whether a clean, relative path is excluded. The root never is.
    pub fn excludes(&self, path: &str) -> bool {
        !is_root(path)
            && self.0.iter().rfind(|pattern| pattern.matches(path)).is_some_and(|pattern| !pattern.is_exception)
    }

    /// Whether an exception may match below a directory. If not, an excluded directory need not be read.
    pub fn may_include_below(&self, directory: &str) -> bool {
        let prefix = if is_root(directory) { String::new() } else { format!("{}/", directory.trim_end_matches('/')) };
        self.0.iter().any(|pattern| pattern.is_exception && pattern.run(&prefix, |matcher| matcher.alternatives() > 0))
    }
}

impl Pattern {
    fn parse(written: &str) -> Result<Self> {
        let written = written.trim();
        let (is_exception, text) = written.strip_prefix('!').map_or((false, written), |text| (true, text.trim_start()));
        if text.is_empty() {
            return Err(Error::invalid("illegal exclusion pattern: \"!\""));
        }

        let mut text = path::clean(text);
        if text.len() > 1 && text.starts_with('/') {
            text.remove(0);
        }
        let tokens =
            parse_path_pattern(&text).ok_or_else(|| Error::invalid(format!("syntax error in pattern {written:?}")))?;
        let tokens = merge_double_stars(&tokens);
        Ok(Self { text, is_exception, literal: longest_literal(&tokens), tokens })
    }

    /// Whether the path or one of its parents matches.
    fn matches(&self, path: &str) -> bool {
        path.contains(&self.literal) && self.run(path, |matcher| matcher.is_match())
    }

    /// Whether a parent of the path matches, or the matcher is in an acceptable state at the end of the path.
    fn run(&self, path: &str, accepts: impl Fn(&Matcher) -> bool) -> bool {
        let mut matcher = Matcher::new(&self.tokens);
        for character in path.chars() {
            if character == '/' && matcher.is_match() {
                return true;
            }
            matcher.advance(character);
            if matcher.alternatives() == 0 {
                return false;
            }
        }
        accepts(&matcher)
    }
}

/// Whether a source of `COPY` has an unescaped `*`, `?` or `[`.
pub fn has_wildcard(pattern: &str) -> bool {
    let mut is_escaped = false;
    pattern.bytes().any(|byte| {
        let is_wildcard = !is_escaped && matches!(byte, b'*' | b'?' | b'[');
        is_escaped = !is_escaped && byte == b'\\';
        is_wildcard
    })
}

/// Whether a file name matches a pattern, like Go's `filepath.Match`. A malformed pattern matches nothing.
pub fn matches_name(pattern: &str, name: &str) -> bool {
    let Some(tokens) = parse_path_pattern(pattern) else { return false };
    let mut matcher = Matcher::new(&tokens);
    let is_consumed = name.chars().all(|character| {
        matcher.advance(character);
        matcher.alternatives() > 0
    });
    is_consumed && matcher.is_match()
}

fn is_root(path: &str) -> bool {
    matches!(path, "" | ".")
}

/// Gives `**` its meaning of any number of directories.
fn merge_double_stars(mut tokens: &[Token]) -> Vec<Token> {
    use Token::{Directories, Literal, Name, Text};

    let mut merged = Vec::new();
    loop {
        let (token, rest) = match tokens {
            [] => return merged,
            [Name, Name, Literal('/'), rest @ ..] => (Directories, rest),
            [Name, Name] => (Text, &[][..]),
            // Docker compares a pattern such as `**.log` as a plain suffix.
            [Name, Name, rest @ ..] if merged.is_empty() && rest.iter().all(|token| matches!(token, Literal(_))) => {
                (Text, rest)
            }
            [Name, Name, rest @ ..] => (Directories, rest),
            [token, rest @ ..] => (token.clone(), rest),
        };
        merged.push(token);
        tokens = rest;
    }
}

fn longest_literal(tokens: &[Token]) -> String {
    let character = |token: &Token| if let Token::Literal(character) = token { Some(*character) } else { None };
    let longest = tokens.split(|token| character(token).is_none()).max_by_key(|run| run.len());
    longest.unwrap_or_default().iter().filter_map(character).collect()
}
