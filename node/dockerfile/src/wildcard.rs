//! Wildcards for paths and for `${name#pattern}`.
//!
//! A matcher follows all positions in the pattern at once, so it never backtracks.

use std::ops::RangeInclusive;
use std::str::Chars;

/// An element of a wildcard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Token {
    /// This character.
    Literal(char),
    /// One character that is in the ranges or, if negated, outside them.
    Class { ranges: Vec<RangeInclusive<char>>, is_negated: bool },
    /// Any text without a slash.
    Name,
    /// Nothing, or any text that ends in a slash.
    Directories,
    /// Any text.
    Text,
}

/// Parses the syntax of Go's `filepath.Match`, in which `**` is two [`Token::Name`]. Returns `None` if it is malformed.
pub(crate) fn parse_path_pattern(pattern: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::with_capacity(pattern.len());
    let mut rest = pattern.chars();
    while let Some(character) = rest.next() {
        tokens.push(match character {
            '*' => Token::Name,
            '?' => Token::Class { ranges: std::iter::once('/'..='/').collect(), is_negated: true },
            '[' => parse_class(&mut rest)?,
            '\\' => Token::Literal(rest.next()?),
            _ => Token::Literal(character),
        });
    }
    Some(tokens)
}

/// Parses a pattern of a variable expansion, which has no character classes and treats slashes like other characters.
pub(crate) fn parse_shell_pattern(pattern: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut rest = pattern.chars();
    while let Some(character) = rest.next() {
        tokens.push(match character {
            '*' => Token::Text,
            '?' => Token::Class { ranges: Vec::new(), is_negated: true },
            '\\' => Token::Literal(rest.next().unwrap_or('\\')),
            _ => Token::Literal(character),
        });
    }
    tokens
}

/// Parses a character class after its opening bracket.
fn parse_class(rest: &mut Chars) -> Option<Token> {
    let parse_bound = |rest: &mut Chars| match rest.next()? {
        '-' | ']' => None,
        '\\' => rest.next(),
        character => Some(character),
    };

    let is_negated = skip(rest, '^');
    let mut ranges = Vec::new();
    while ranges.is_empty() || !skip(rest, ']') {
        let low = parse_bound(rest)?;
        let high = if skip(rest, '-') { parse_bound(rest)? } else { low };
        ranges.push(low..=high);
    }
    Some(Token::Class { ranges, is_negated })
}

/// Consumes a character if it is the next one.
pub(crate) fn skip(rest: &mut Chars, expected: char) -> bool {
    rest.as_str().starts_with(expected) && rest.next().is_some()
}

/// Matches a wildcard against a text, one character at a time.
#[derive(Debug)]
pub(crate) struct Matcher<'a> {
    tokens: &'a [Token],
    /// Indexes of the tokens that can match the next character, in ascending order. The end of the pattern counts as one.
    positions: Vec<usize>,
    /// The previous positions, kept for their allocation.
    spare: Vec<usize>,
}

impl<'a> Matcher<'a> {
    pub(crate) fn new(tokens: &'a [Token]) -> Self {
        let mut matcher = Self { tokens, positions: Vec::new(), spare: Vec::new() };
        matcher.enter(0);
        matcher
    }

    /// Whether the characters so far match the whole pattern.
    pub(crate) fn is_match(&self) -> bool {
        self.positions.last() == Some(&self.tokens.len())
    }

    /// The number of ways to continue. If it is zero, no longer text can match.
    pub(crate) fn alternatives(&self) -> usize {
        self.positions.len()
    }

    /// Consumes the next character of the text.
    pub(crate) fn advance(&mut self, character: char) {
        let mut previous = std::mem::replace(&mut self.positions, std::mem::take(&mut self.spare));
        for position in previous.drain(..) {
            match self.tokens.get(position) {
                Some(Token::Literal(literal)) if *literal == character => self.enter(position + 1),
                Some(Token::Class { ranges, is_negated })
                    if ranges.iter().any(|range| range.contains(&character)) != *is_negated =>
                {
                    self.enter(position + 1);
                }
                Some(Token::Name) if character != '/' => self.enter(position),
                Some(Token::Directories) if character != '/' => {
                    // In the middle of a name, the pattern cannot move past this token.
                    self.insert(position);
                }
                Some(Token::Directories | Token::Text) => self.enter(position),
                _ => {}
            }
        }
        self.spare = previous;
    }

    /// Adds a position, and the following ones as long as tokens can match the empty text.
    fn enter(&mut self, mut position: usize) {
        let tokens = self.tokens;
        while self.insert(position)
            && matches!(tokens.get(position), Some(Token::Name | Token::Directories | Token::Text))
        {
            position += 1;
        }
    }

    /// Adds a position and returns whether it is new. Positions arrive in order, so only the last one needs a check.
    fn insert(&mut self, position: usize) -> bool {
        let is_new = self.positions.last().is_none_or(|last| *last < position);
        if is_new {
            self.positions.push(position);
        }
        is_new
    }
}
