//! The `--name=value` flags at the start of an instruction's arguments.

use super::words;
use crate::error::{Error, Result};

/// The flags of an instruction. A parser takes those that it knows, and then calls [`Flags::finish`].
#[derive(Debug, Default)]
pub(super) struct Flags {
    /// Names without dashes, with their values.
    remaining: Vec<(String, Option<String>)>,
    /// The names that the parser asked for, as candidates for a suggestion.
    supported: Vec<&'static str>,
}

impl Flags {
    /// Splits arguments into the flags and the rest.
    pub(super) fn split(mut arguments: &str, escape: char) -> Result<(Self, &str)> {
        let mut flags = Self::default();
        while let Some(text) = arguments.strip_prefix("--") {
            let (word, rest) = words::split_first_quoted(text, escape);
            arguments = rest;
            if word.is_empty() {
                break;
            }

            let flag = words::unquote(word, escape)
                .ok_or_else(|| Error::invalid(format!("missing closing quote in flag: --{word}")))?;
            flags.remaining.push(match flag.split_once('=') {
                Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
                None => (flag, None),
            });
        }
        Ok((flags, arguments))
    }

    /// Takes a flag that can be repeated.
    pub(super) fn strings(&mut self, name: &'static str) -> Result<Vec<String>> {
        self.take(name).into_iter().map(|value| value.ok_or_else(|| missing_value(name))).collect()
    }

    /// Takes a flag with a value. An empty value is the same as no flag.
    pub(super) fn string(&mut self, name: &'static str) -> Result<Option<String>> {
        let value = self.take_once(name)?.map(|value| value.ok_or_else(|| missing_value(name))).transpose()?;
        Ok(value.filter(|value| !value.is_empty()))
    }

    /// Takes a flag that is true if it has no value.
    pub(super) fn boolean(&mut self, name: &'static str) -> Result<Option<bool>> {
        let Some(value) = self.take_once(name)? else { return Ok(None) };
        let value = value.as_deref().unwrap_or("true");
        let invalid = |_| Error::invalid(format!("expecting boolean value for flag --{name}, not: {value:?}"));
        value.to_ascii_lowercase().parse().map(Some).map_err(invalid)
    }

    /// Whether a flag is present.
    pub(super) fn contains(&self, name: &str) -> bool {
        self.remaining.iter().any(|(candidate, _)| candidate == name)
    }

    /// Refuses the flags that were not taken.
    pub(super) fn finish(self) -> Result<()> {
        match self.remaining.first() {
            Some((name, _)) => Err(Error::invalid(format!("unknown flag: --{name}")).suggest(name, self.supported)),
            None => Ok(()),
        }
    }

    fn take(&mut self, name: &'static str) -> Vec<Option<String>> {
        self.supported.push(name);
        self.remaining.extract_if(.., |(candidate, _)| candidate == name).map(|(_, value)| value).collect()
    }

    fn take_once(&mut self, name: &'static str) -> Result<Option<Option<String>>> {
        let mut values = self.take(name);
        if values.len() > 1 {
            return Err(Error::invalid(format!("duplicate flag specified: --{name}")));
        }
        Ok(values.pop())
    }
}

fn missing_value(name: &str) -> Error {
    Error::invalid(format!("missing a value on flag: --{name}"))
}
