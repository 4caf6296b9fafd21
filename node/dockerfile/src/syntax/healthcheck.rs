//! `HEALTHCHECK`, and its forms in the config and in the history of an image.

use std::fmt;
use std::time::Duration;

use serde_json::{Map, Value};
use std_ext::CollectBTree;

use super::flags::Flags;
use super::instruction::CommandLine;
use super::words;
use crate::error::{Error, Result};
use crate::go;

/// The flags that take a duration, with their keys in the config.
const DURATIONS: [(&str, &str); 4] = [
    ("interval", "Interval"),
    ("timeout", "Timeout"),
    ("start-period", "StartPeriod"),
    ("start-interval", "StartInterval"),
];
const DURATION_MIN: Duration = Duration::from_millis(1);

/// A health check. Zero stands for the runtime's default.
#[derive(Clone, Debug, Default)]
pub(crate) struct Healthcheck {
    /// `NONE`, or `CMD` or `CMD-SHELL` with the command.
    test: Vec<String>,
    /// In the order of [`DURATIONS`].
    durations: [Duration; DURATIONS.len()],
    retries: u32,
}

impl Healthcheck {
    pub(super) fn parse(flags: &mut Flags, arguments: &str) -> Result<Self> {
        let mut check = Self::default();
        for (duration, (flag, _)) in check.durations.iter_mut().zip(DURATIONS) {
            let Some(text) = flags.string(flag)? else { continue };
            *duration = go::parse_duration(&text)
                .filter(|duration| duration.is_zero() || *duration >= DURATION_MIN)
                .ok_or_else(|| {
                    Error::invalid(format!("invalid --{flag} {text:?}: use a duration of at least 1ms, such as 30s"))
                })?;
        }
        if let Some(text) = flags.string("retries")? {
            let retries = text.parse::<i32>().ok().and_then(|retries| retries.try_into().ok());
            check.retries = retries.ok_or_else(|| {
                Error::invalid(format!("invalid --retries {text:?}: use a number that is not negative"))
            })?;
        }

        let (kind, command) = words::split_first(arguments);
        check.test = match (kind.to_ascii_uppercase().as_str(), CommandLine::parse(command)?) {
            ("NONE", _) if command.is_empty() => return Ok(Self { test: vec!["NONE".to_owned()], ..Self::default() }),
            ("NONE", _) => return Err(Error::invalid("HEALTHCHECK NONE takes no arguments")),
            ("CMD", CommandLine::Exec(argv)) if !argv.is_empty() => [vec!["CMD".to_owned()], argv].concat(),
            ("CMD", CommandLine::Shell(text)) if !text.is_empty() => vec!["CMD-SHELL".to_owned(), text],
            ("CMD", _) => return Err(Error::invalid("Missing command after HEALTHCHECK CMD")),
            (kind, _) => return Err(Error::invalid(format!("Unknown type {kind:?} in HEALTHCHECK (try CMD)"))),
        };
        Ok(check)
    }

    /// The value of `Healthcheck` in the config.
    pub(crate) fn to_json(&self) -> Map<String, Value> {
        let nanoseconds = self.durations.map(|duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
        let numbers = DURATIONS.iter().map(|(_, key)| *key).zip(nanoseconds).chain([("Retries", self.retries.into())]);
        let mut object: Map<_, _> = numbers
            .filter(|(_, number)| *number != 0)
            .map(|(key, number)| (key.to_owned(), number.into()))
            .collect_btree();
        object.insert("Test".to_owned(), self.test.clone().into());
        object
    }
}

impl fmt::Display for Healthcheck {
    /// Writes the form that the history has, which is that of a Go struct.
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(formatter, "{{Test:[{}]", self.test.join(" "))?;
        for (duration, (_, key)) in self.durations.iter().zip(DURATIONS) {
            write!(formatter, " {key}:{}", api::duration::format(*duration))?;
        }
        write!(formatter, " Retries:{}}}", self.retries)
    }
}
