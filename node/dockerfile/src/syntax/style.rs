//! The build checks that only need the text of a Dockerfile.

use std::collections::BTreeSet;

use super::instruction::{Command, FromCommand, Instruction};
use crate::lint::{Linter, Rule};
use crate::plan::Platform;

/// Checks all instructions, including those of stages that a build does not need.
pub(super) fn check(instructions: &[Instruction], linter: &mut Linter) {
    check_keyword_casing(instructions, linter);

    let mut stage_names = BTreeSet::new();
    for instruction in instructions {
        let lines = instruction.lines;
        match &instruction.command {
            Command::From(from) => {
                check_platform(from, instruction, linter);
                let Some(name) = &from.name else { continue };
                check_stage_name(name, instruction, linter);
                if !stage_names.insert(name) {
                    linter.report(Rule::DuplicateStageName, lines, format!("an earlier stage is also named {name:?}"));
                }
            }
            Command::Env(assignments) | Command::Label(assignments) if assignments.is_legacy => {
                let keyword = instruction.keyword();
                let message = format!("write \"{keyword} key=value\" instead of \"{keyword} key value\"");
                linter.report(Rule::LegacyKeyValueFormat, lines, message);
            }
            Command::Maintainer(_) => {
                let message = "MAINTAINER is deprecated; use LABEL org.opencontainers.image.authors";
                linter.report(Rule::MaintainerDeprecated, lines, message);
            }
            _ => {}
        }
    }
}

fn check_keyword_casing(instructions: &[Instruction], linter: &mut Linter) {
    let count = |case| instructions.iter().filter(|instruction| Case::of(instruction.keyword()) == case).count();
    let (majority, name) =
        if count(Case::Lower) > count(Case::Upper) { (Case::Lower, "lower") } else { (Case::Upper, "upper") };

    for instruction in instructions.iter().filter(|instruction| Case::of(instruction.keyword()) != majority) {
        let message = format!("write {:?} in {name} case, like most other instructions", instruction.keyword());
        linter.report(Rule::ConsistentInstructionCasing, instruction.lines, message);
    }
}

fn check_stage_name(name: &str, instruction: &Instruction, linter: &mut Linter) {
    let lines = instruction.lines;
    let mut words = instruction.text.split_whitespace().rev();
    let (Some(written_name), Some(as_keyword)) = (words.next(), words.next()) else { return };

    if written_name != name {
        linter.report(Rule::StageNameCasing, lines, format!("write the stage name {written_name:?} in lower case"));
    }
    let from_keyword = instruction.keyword();
    if ![Case::Mixed, Case::of(as_keyword)].contains(&Case::of(from_keyword)) {
        linter.report(Rule::FromAsCasing, lines, format!("write {from_keyword:?} and {as_keyword:?} in the same case"));
    }
    if matches!(name, "context" | "scratch") {
        linter.report(Rule::ReservedStageName, lines, format!("{name:?} is reserved; choose another stage name"));
    }
}

fn check_platform(from: &FromCommand, instruction: &Instruction, linter: &mut Linter) {
    let Some(text) = from.platform.as_deref() else { return };
    if matches!(text, "$TARGETPLATFORM" | "${TARGETPLATFORM}") {
        linter.report(Rule::RedundantTargetPlatform, instruction.lines, format!("--platform={text} is the default"));
    }

    // A stage that is named after its platform is one of several alternatives, which is a common and valid pattern.
    let name = from.name.as_deref().unwrap_or_default();
    if text
        .parse()
        .is_ok_and(|platform: Platform| !name.contains(&platform.os) && !name.contains(&platform.architecture))
    {
        let message = format!("--platform={text} prevents builds for other platforms");
        linter.report(Rule::FromPlatformFlagConstDisallowed, instruction.lines, message);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    Lower,
    Upper,
    Mixed,
}

impl Case {
    fn of(word: &str) -> Self {
        match (word.contains(char::is_lowercase), word.contains(char::is_uppercase)) {
            (true, true) => Self::Mixed,
            (true, false) => Self::Lower,
            (false, _) => Self::Upper,
        }
    }
}
