//! Expansion of variables, quotes and escapes in the arguments of instructions.

use std::collections::BTreeSet;
use std::str::Chars;

use crate::error::{Error, ErrorKind, Result};
use crate::limits::{Budget, EXPANSION_SIZE_MAX, NESTING_MAX, check_size};
use crate::variables::Variables;
use crate::wildcard::{Matcher, Token, parse_shell_pattern, skip};

/// Maximum number of characters of the input that an error repeats.
const EXCERPT_LENGTH_MAX: usize = 200;

/// The kind of text to expand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    /// An argument. Quotes are removed.
    Word,
    /// The content of a here-document. Quotes have no meaning.
    HereDocument,
    /// A shell command for display. Quotes and unset variables stay, since the shell will evaluate them.
    Command,
}

/// The result of an expansion.
#[derive(Debug)]
pub(crate) struct Expansion {
    pub(crate) text: String,
    /// Variables that were used without a value or a default.
    pub(crate) unset: BTreeSet<String>,
}

/// Expands a text.
pub(crate) fn expand(
    text: &str,
    style: Style,
    escape: char,
    variables: &Variables,
    budget: &Budget,
) -> Result<Expansion> {
    let mut expander =
        Expander { rest: text.chars(), style, escape, variables, budget, depth: 0, unset: BTreeSet::new() };
    match expander.word(None, Escapes::Remove) {
        Ok(text) => Ok(Expansion { text, unset: expander.unset }),
        Err(error) => {
            let excerpt: String = text.chars().take(EXCERPT_LENGTH_MAX).collect();
            Err(error.context(&format!("failed to process {excerpt:?}")))
        }
    }
}

/// The treatment of escape characters. Patterns keep them, to tell `*` from `\*`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Escapes {
    Remove,
    Keep,
}

/// The part of `${name...}` after the name.
enum Modifier {
    None,
    /// `-`, `+` or `?`. With a colon, an empty variable counts as unset.
    Condition {
        operator: char,
        has_colon: bool,
        word: String,
    },
    /// `#`, `##`, `%` or `%%`.
    Trim {
        is_suffix: bool,
        is_longest: bool,
        pattern: String,
    },
    /// `/` or `//`.
    Replace {
        is_global: bool,
        pattern: String,
        replacement: String,
    },
}

/// A recursive-descent parser that evaluates while it reads.
struct Expander<'a> {
    rest: Chars<'a>,
    style: Style,
    escape: char,
    variables: &'a Variables,
    budget: &'a Budget,
    depth: usize,
    unset: BTreeSet<String>,
}

impl<'a> Expander<'a> {
    /// Reads up to and including a terminator, or to the end of the text.
    fn word(&mut self, terminator: Option<char>, escapes: Escapes) -> Result<String> {
        let has_quotes = self.style != Style::HereDocument;
        let mut output = String::new();
        loop {
            match self.rest.next() {
                next if next == terminator => return Ok(output),
                None => return Err(Error::invalid(format!("syntax error: missing '{}'", terminator.unwrap_or('}')))),
                Some('$') => self.substitute(&mut output)?,
                Some(quote @ ('\'' | '"')) if has_quotes => self.quoted(quote, escapes, &mut output)?,
                Some(character) if character == self.escape => {
                    output.extend((escapes == Escapes::Keep).then_some('\\'));
                    output.extend(self.rest.next());
                }
                Some(character) => output.push(character),
            }
        }
    }

    /// Reads a string after its opening quote.
    fn quoted(&mut self, quote: char, escapes: Escapes, output: &mut String) -> Result<()> {
        let visible_quote = (self.style == Style::Command).then_some(quote);
        output.extend(visible_quote);

        while let Some(character) = self.rest.next() {
            match character {
                _ if character == quote => {
                    output.extend(visible_quote);
                    return Ok(());
                }
                _ if quote == '\'' => output.push(character),
                '$' => self.substitute(output)?,
                _ if character == self.escape && self.rest.as_str().starts_with(['"', '$', self.escape]) => {
                    output.extend((escapes == Escapes::Keep).then_some('\\'));
                    output.extend(self.rest.next());
                }
                _ => output.push(character),
            }
        }

        let name = if quote == '"' { "double-quote" } else { "single-quote" };
        Err(Error::invalid(format!("unexpected end of statement while looking for matching {name}")))
    }

    /// Reads a reference to a variable after its `$`, and appends its value.
    fn substitute(&mut self, output: &mut String) -> Result<()> {
        let start = self.rest.as_str();
        let has_braces = skip(&mut self.rest, '{');
        let name = self.name();
        if name.is_empty() && !has_braces {
            output.push('$');
            return Ok(());
        }
        if name.is_empty() && !self.rest.as_str().is_empty() {
            return Err(Error::invalid("syntax error: bad substitution"));
        }
        let modifier = if has_braces { self.nested(Self::modifier)? } else { Modifier::None };

        let value = match self.variables.get(name) {
            None if self.style == Style::Command => format!("${}", &start[..start.len() - self.rest.as_str().len()]),
            value => self.evaluate(name, value, modifier)?,
        };
        self.budget.spend(value.len())?;
        check_size("the expanded text", output.len() + value.len(), EXPANSION_SIZE_MAX)?;
        output.push_str(&value);
        Ok(())
    }

    /// Reads the name of a variable, a positional parameter or a special parameter of the shell.
    fn name(&mut self) -> &'a str {
        let text = self.rest.as_str();
        let rest = match text.chars().next() {
            Some('0'..='9') => text.trim_start_matches(|character: char| character.is_ascii_digit()),
            Some('@' | '*' | '#' | '?' | '-' | '$' | '!') => &text[1..],
            _ => text.trim_start_matches(|character: char| character.is_alphanumeric() || character == '_'),
        };
        self.rest = rest.chars();
        &text[..text.len() - rest.len()]
    }

    fn nested(&mut self, read: fn(&mut Self) -> Result<Modifier>) -> Result<Modifier> {
        if self.depth == NESTING_MAX {
            return Err(Error::new(
                ErrorKind::TooLarge,
                format!("variables are nested more than {NESTING_MAX} levels deep"),
            ));
        }
        self.depth += 1;
        let result = read(self);
        self.depth -= 1;
        result
    }

    /// Reads a modifier and the closing brace.
    fn modifier(&mut self) -> Result<Modifier> {
        let has_colon = skip(&mut self.rest, ':');
        Ok(match (self.rest.next(), has_colon) {
            (None, _) => return Err(Error::invalid("syntax error: missing '}'")),
            (Some('}'), false) => Modifier::None,
            (Some(operator @ ('-' | '+' | '?')), _) => {
                Modifier::Condition { operator, has_colon, word: self.word(Some('}'), Escapes::Remove)? }
            }
            (Some(operator @ ('#' | '%')), false) => Modifier::Trim {
                is_suffix: operator == '%',
                is_longest: skip(&mut self.rest, operator),
                pattern: self.word(Some('}'), Escapes::Keep)?,
            },
            (Some('/'), false) => Modifier::Replace {
                is_global: skip(&mut self.rest, '/'),
                pattern: self.word(Some('/'), Escapes::Keep)?,
                replacement: self.word(Some('}'), Escapes::Keep)?,
            },
            (Some(operator), _) => {
                let colon = if has_colon { ":" } else { "" };
                return Err(Error::invalid(format!("unsupported modifier ({colon}{operator}) in substitution")));
            }
        })
    }

    fn evaluate(&mut self, name: &str, value: Option<&str>, modifier: Modifier) -> Result<String> {
        if value.is_none() && !matches!(modifier, Modifier::Condition { .. }) {
            self.unset.insert(name.to_owned());
        }

        let text = value.unwrap_or_default();
        match modifier {
            Modifier::None => Ok(text.to_owned()),
            Modifier::Condition { operator, has_colon, word } => {
                let is_missing = value.is_none() || (has_colon && text.is_empty());
                match (operator, is_missing) {
                    ('-', true) | ('+', false) => Ok(word),
                    ('?', true) if word.is_empty() => {
                        let state = if value.is_none() { "unset" } else { "empty" };
                        Err(Error::invalid(format!("{name}: is not allowed to be {state}")))
                    }
                    ('?', true) => Err(Error::invalid(format!("{name}: {word}"))),
                    _ => Ok(text.to_owned()),
                }
            }
            Modifier::Trim { is_suffix: false, is_longest, pattern } => {
                let length = self.match_length(&parse_shell_pattern(&pattern), text.chars(), is_longest)?;
                Ok(text[length.unwrap_or(0)..].to_owned())
            }
            Modifier::Trim { is_suffix: true, is_longest, pattern } => {
                let mut tokens = parse_shell_pattern(&pattern);
                tokens.reverse();
                let length = self.match_length(&tokens, text.chars().rev(), is_longest)?;
                Ok(text[..text.len() - length.unwrap_or(0)].to_owned())
            }
            Modifier::Replace { is_global, pattern, replacement } => {
                self.replace(text, &parse_shell_pattern(&pattern), &replacement, is_global)
            }
        }
    }

    /// Replaces the first match that is not empty, or all of them.
    fn replace(&self, text: &str, pattern: &[Token], replacement: &str, is_global: bool) -> Result<String> {
        let mut output = String::new();
        let mut rest = text.chars();
        while !rest.as_str().is_empty() {
            let Some(length @ 1..) = self.match_length(pattern, rest.clone(), true)? else {
                output.extend(rest.next());
                continue;
            };
            check_size("the expanded text", output.len() + replacement.len(), EXPANSION_SIZE_MAX)?;
            output.push_str(replacement);
            rest = rest.as_str()[length..].chars();
            if !is_global {
                break;
            }
        }
        Ok(output + rest.as_str())
    }

    /// Returns the length in bytes of the shortest or longest match at the start of the text.
    fn match_length(
        &self,
        pattern: &[Token],
        mut text: impl Iterator<Item = char>,
        is_longest: bool,
    ) -> Result<Option<usize>> {
        let mut matcher = Matcher::new(pattern);
        let (mut consumed, mut length) = (0, None);
        loop {
            self.budget.spend(matcher.alternatives())?;
            if matcher.is_match() {
                length = Some(consumed);
            }

            let is_decided = matcher.alternatives() == 0 || (length.is_some() && !is_longest);
            let Some(character) = text.next().filter(|_| !is_decided) else { return Ok(length) };
            matcher.advance(character);
            consumed += character.len_utf8();
        }
    }
}
