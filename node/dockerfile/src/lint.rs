//! Build checks: warnings about a Dockerfile that works, but probably not as intended.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::{Error, ErrorKind, Result};
use crate::go;
use crate::limits::WARNINGS_MAX;
use crate::plan::Lines;

/// A check. The names are BuildKit's, so that `# check=skip=` means the same for both. Only `InvalidEncoding` is Bireme's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    ConsistentInstructionCasing,
    DuplicateStageName,
    ExposeInvalidFormat,
    ExposeProtoCasing,
    FromAsCasing,
    FromPlatformFlagConstDisallowed,
    InvalidBaseImagePlatform,
    InvalidEncoding,
    JSONArgsRecommended,
    LegacyKeyValueFormat,
    MaintainerDeprecated,
    MultipleInstructionsDisallowed,
    NoEmptyContinuation,
    RedundantTargetPlatform,
    ReservedStageName,
    SecretsUsedInArgOrEnv,
    StageNameCasing,
    UndefinedArgInFrom,
    UndefinedVar,
    WorkdirRelativePath,
}

/// The value of a `# check=` comment.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckSettings {
    /// Names of rules, or `all`.
    skipped: BTreeSet<String>,
    is_fatal: bool,
}

impl CheckSettings {
    /// Parses a text such as `skip=StageNameCasing,FromAsCasing;error=true`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut settings = Self::default();
        for option in text.split(';').map(str::trim).filter(|option| !option.is_empty()) {
            let invalid = || Error::invalid(format!("invalid check option {option:?}"));
            let (key, value) = option.split_once('=').ok_or_else(invalid)?;
            match key.trim_end() {
                "skip" => settings.skipped.extend(value.split(',').map(|rule| rule.trim().to_owned())),
                "error" => settings.is_fatal = go::parse_bool(value.trim()).ok_or_else(invalid)?,
                // None of the experimental rules is implemented.
                "experimental" => {}
                _ => return Err(invalid()),
            }
        }
        Ok(settings)
    }

    fn skips(&self, rule: Rule) -> bool {
        self.skipped.contains("all") || self.skipped.contains(&format!("{rule:?}"))
    }
}

/// Collects the violations of rules.
#[derive(Clone, Debug, Default)]
pub(crate) struct Linter {
    /// Settings for the whole file.
    settings: CheckSettings,
    /// Settings from the comments above an instruction, by its first line.
    local_settings: BTreeMap<usize, CheckSettings>,
    violations: BTreeSet<(usize, Rule, String)>,
}

impl Linter {
    /// Replaces the settings for the whole file.
    pub(crate) fn configure(&mut self, settings: CheckSettings) {
        self.settings = settings;
    }

    /// Adds settings for the instruction that starts on a line.
    pub(crate) fn configure_line(&mut self, line: usize, settings: CheckSettings) {
        self.local_settings.insert(line, settings);
    }

    pub(crate) fn report(&mut self, rule: Rule, lines: Lines, message: impl Into<String>) {
        self.violations.insert((lines.first, rule, message.into()));
    }

    /// Reports a variable whose name suggests that it holds a credential.
    pub(crate) fn check_secret_name(&mut self, keyword: &str, name: &str, lines: Lines) {
        const SENSITIVE: [&str; 10] =
            ["apikey", "auth", "credential", "credentials", "key", "password", "pword", "passwd", "secret", "token"];
        const HARMLESS: [&str; 3] = ["public", "file", "version"];

        let has_any =
            |words: &[&str]| name.split('_').any(|part| words.iter().any(|word| part.eq_ignore_ascii_case(word)));
        if has_any(&SENSITIVE) && !has_any(&HARMLESS) {
            let message =
                format!("{keyword} {name} is visible in the image; pass secrets with RUN --mount=type=secret");
            self.report(Rule::SecretsUsedInArgOrEnv, lines, message);
        }
    }

    /// Returns the warnings in the order of the file, or an error if the settings ask for one.
    pub(crate) fn finish(&self) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        let mut fatal_rules = BTreeSet::new();
        let mut first_fatal_line = None;
        for (line, rule, message) in &self.violations {
            let applicable = || [&self.settings].into_iter().chain(self.local_settings.get(line));
            if applicable().any(|settings| settings.skips(*rule)) {
                continue;
            }
            if applicable().any(|settings| settings.is_fatal) {
                fatal_rules.insert(format!("{rule:?}"));
                first_fatal_line.get_or_insert(*line);
            }
            if warnings.len() < WARNINGS_MAX {
                warnings.push(format!("{rule:?}: {message} (line {line})"));
            }
        }

        let Some(line) = first_fatal_line else { return Ok(warnings) };
        let message = format!("lint violation found for rules: {}", Vec::from_iter(fatal_rules).join(", "));
        Err(Error::new(ErrorKind::FailedCheck, message).at(Lines::single(line)))
    }
}
