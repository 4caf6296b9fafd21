//! Parser directives: the comments `# syntax=`, `# escape=` and `# check=` at the top of a Dockerfile.

use crate::error::{Error, ErrorKind, Result};
use crate::lint::CheckSettings;
use crate::plan::Lines;
use crate::reference;

pub(super) const DEFAULT_ESCAPE: char = '\\';
/// The frontends whose language this crate implements. `dockerfile.v0` is the one that is built into BuildKit.
const FRONTENDS: [&str; 3] = ["docker/dockerfile", "docker/dockerfile-upstream", "dockerfile.v0"];

/// The settings that directives change.
#[derive(Debug)]
pub(super) struct Directives {
    pub(super) escape: char,
    pub(super) checks: CheckSettings,
}

impl Directives {
    /// Reads directives up to the first line that is something else.
    pub(super) fn parse(content: &[u8]) -> Result<Self> {
        let mut directives = Self { escape: DEFAULT_ESCAPE, checks: CheckSettings::default() };
        let mut seen = Vec::new();
        let shebang_lines = usize::from(content.starts_with(b"#!"));
        for (line, number) in content.split(|byte| *byte == b'\n').zip(1..).skip(shebang_lines) {
            let line = String::from_utf8_lossy(line);
            let Some((name, value)) = split(&line) else { break };

            let result = if seen.contains(&name) {
                Err(Error::invalid(format!("only one {name} parser directive can be used")))
            } else {
                directives.apply(name, value)
            };
            result.map_err(|error| error.at(Lines::single(number)))?;
            seen.push(name);
        }
        Ok(directives)
    }

    fn apply(&mut self, name: &str, value: &str) -> Result<()> {
        match (name, value) {
            ("syntax", _) => check_frontend(value)?,
            ("check", _) => self.checks = CheckSettings::parse(value)?,
            (_, "\\") => self.escape = '\\',
            (_, "`") => self.escape = '`',
            _ => return Err(Error::invalid(format!("invalid escape token '{value}' does not match ` or \\"))),
        }
        Ok(())
    }
}

/// Returns the lower-case name and the value of a line that is a directive.
pub(super) fn split(line: &str) -> Option<(&'static str, &str)> {
    let (key, value) = line.trim_start().strip_prefix('#')?.split_once('=')?;
    let name = ["syntax", "escape", "check"].into_iter().find(|name| key.trim().eq_ignore_ascii_case(name))?;
    Some((name, value.trim())).filter(|(_, value)| !value.is_empty())
}

/// Refuses a frontend other than Docker's own. Arguments may follow its name.
pub(crate) fn check_frontend(command: &str) -> Result<()> {
    match command.split_whitespace().next() {
        Some(image) if !FRONTENDS.contains(&reference::repository(image)) => Err(Error::new(
            ErrorKind::Unsupported,
            format!("the frontend {image:?} is not supported: Bireme only builds the syntax of docker/dockerfile"),
        )),
        _ => Ok(()),
    }
}
