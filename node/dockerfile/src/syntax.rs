//! Parsing: from bytes to statements, from statements to instructions, and from instructions to stages.

pub(crate) mod encoding;
pub(crate) mod directives;
mod statements;
pub(crate) mod here_documents;
mod words;
mod flags;
pub(crate) mod instruction;
pub(crate) mod copy;
pub(crate) mod run;
pub(crate) mod healthcheck;
mod style;

use self::directives::{DEFAULT_ESCAPE, Directives};
use self::instruction::{Command, FromCommand, Instruction};
use self::statements::Statements;
use crate::error::{Error, Result};
use crate::lint::Linter;
use crate::plan::Lines;

/// A parsed Dockerfile. Its variables are not expanded yet.
#[derive(Clone, Debug)]
pub struct Dockerfile {
    pub(crate) escape: char,
    /// The `ARG` instructions before the first `FROM`.
    pub(crate) preamble: Vec<Instruction>,
    /// At least one stage.
    pub(crate) stages: Vec<StageDefinition>,
    /// The findings of the checks that do not depend on the options of a build.
    pub(crate) linter: Linter,
}

/// A `FROM` with the instructions that follow it.
#[derive(Clone, Debug)]
pub(crate) struct StageDefinition {
    pub(crate) from: FromCommand,
    pub(crate) lines: Lines,
    pub(crate) instructions: Vec<Instruction>,
    /// The triggers of its `ONBUILD` instructions.
    pub(crate) triggers: Vec<String>,
}

impl Dockerfile {
    /// Parses a Dockerfile of at most [`SIZE_MAX`](crate::SIZE_MAX) bytes.
    pub fn parse(content: &[u8]) -> Result<Self> {
        let content = encoding::check("the Dockerfile", content)?;
        if content.is_empty() {
            return Err(Error::invalid("the Dockerfile cannot be empty"));
        }
        let Directives { escape, checks } = Directives::parse(content)?;

        let mut linter = Linter::default();
        linter.configure(checks);
        let instructions = parse_instructions(content, escape, &mut linter)?;
        if instructions.is_empty() {
            return Err(Error::invalid("file with no instructions"));
        }
        style::check(&instructions, &mut linter);

        let mut dockerfile = Self { escape, preamble: Vec::new(), stages: Vec::new(), linter };
        instructions.into_iter().try_for_each(|instruction| dockerfile.push(instruction))?;
        if dockerfile.stages.is_empty() {
            return Err(Error::invalid("dockerfile contains no stages to build: add a FROM instruction"));
        }
        Ok(dockerfile)
    }

    fn push(&mut self, instruction: Instruction) -> Result<()> {
        let lines = instruction.lines;
        match (&instruction.command, self.stages.last_mut()) {
            (Command::From(from), _) => {
                self.stages.push(StageDefinition {
                    from: from.clone(),
                    lines,
                    instructions: Vec::new(),
                    triggers: Vec::new(),
                });
            }
            (Command::Onbuild(trigger), Some(stage)) => {
                stage.triggers.push(trigger.clone());
                stage.instructions.push(instruction);
            }
            (_, Some(stage)) => stage.instructions.push(instruction),
            (Command::Arg(_), None) => self.preamble.push(instruction),
            (_, None) => {
                return Err(
                    Error::invalid("no build stage in current context: only ARG can come before FROM").at(lines)
                );
            }
        }
        Ok(())
    }
}

/// Parses an `ONBUILD` trigger, and gives it the position of the `FROM` that runs it.
pub(crate) fn parse_trigger(trigger: &str, lines: Lines) -> Result<Instruction> {
    let parse = || {
        let content = encoding::check("the trigger", trigger.as_bytes())?;
        let mut instructions = parse_instructions(content, DEFAULT_ESCAPE, &mut Linter::default())?;
        match instructions.pop().filter(|_| instructions.is_empty()) {
            Some(Instruction { command: Command::From(_), .. }) => Err(Error::invalid("FROM is not allowed")),
            Some(instruction) => Ok(Instruction { lines, ..instruction }),
            None => Err(Error::invalid("it must be exactly one instruction")),
        }
    };
    parse().map_err(|error| error.context("invalid ONBUILD trigger in the base image").at(lines))
}

fn parse_instructions(content: &[u8], escape: char, linter: &mut Linter) -> Result<Vec<Instruction>> {
    let mut statements = Statements::new(content, escape, linter);
    let mut instructions = Vec::new();
    while let Some(statement) = statements.read()? {
        let lines = statement.lines;
        instructions.push(Instruction::parse(statement, escape).map_err(|error| error.at(lines))?);
    }
    Ok(instructions)
}
