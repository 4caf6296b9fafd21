//! Evaluates the instructions of one stage in order.

use std::collections::BTreeMap;

use super::Build;
use super::config::{self, Config};
use super::graph::{Graph, Origin, SelectedStage};
use crate::error::{Error, Result};
use crate::expansion::{self, Expansion, Style};
use crate::limits::Budget;
use crate::lint::{Linter, Rule};
use crate::path;
use crate::plan::{Action, Lines, Source, Stage, Step};
use crate::syntax::instruction::{Command, Instruction};
use crate::variables::Variables;

/// The state that instructions change, and that a later stage can inherit.
#[derive(Clone, Debug, Default)]
pub(super) struct StageState {
    pub(super) config: Config,
    /// The values of `ENV` and `ARG`. The later instruction wins.
    pub(super) variables: Variables,
    /// The names that `ARG` declared, in order. Their values are in `variables`.
    pub(super) arguments: Variables,
    /// Whether a `WORKDIR` has replaced the directory of the base image.
    pub(super) has_workdir: bool,
}

impl StageState {
    /// Returns the state of a stage whose base is not another stage.
    pub(super) fn new(build: &Build, base: &Source, stage: &SelectedStage, linter: &mut Linter) -> Self {
        let document = if let Source::Image(request) = base { build.images.get(request) } else { None };
        let mut config = document
            .map_or_else(|| Config::scratch(stage.platform), |document| Config::inherit(document, stage.platform));
        if !config.working_directory.is_empty() {
            config.working_directory = path::resolve("/", &config.working_directory);
        }

        let (actual, expected) = (&config.platform, stage.platform);
        if (&actual.os, &actual.architecture) != (&expected.os, &expected.architecture) {
            let message = format!("the image {} is for {actual}, but the stage is for {expected}", stage.base_name);
            linter.report(Rule::InvalidBaseImagePlatform, stage.definition.lines, message);
        }
        Self { variables: config.environment.clone(), config, ..Self::default() }
    }

    /// Returns the state of a stage that is based on this one.
    pub(super) fn inherit(&self, budget: &Budget) -> Result<Self> {
        budget.spend_on(self.variables.strings().chain(self.arguments.strings()))?;
        let mut state = self.clone();
        state.config.triggers.clear();
        for (name, value) in self.config.environment.pairs() {
            state.variables.set(name, value);
        }
        Ok(state)
    }
}

/// The result of evaluating an instruction.
pub(super) struct Effect {
    pub(super) created_by: String,
    pub(super) action: Action,
}

impl Effect {
    /// Returns the effect of an instruction that changes no files.
    pub(super) fn metadata(created_by: String) -> Self {
        Self { created_by, action: Action::None }
    }
}

/// The evaluator of a stage. Neighboring modules add a method for each instruction.
pub(super) struct StagePlanner<'a> {
    pub(super) build: &'a Build<'a>,
    graph: &'a Graph<'a>,
    /// The indexes of stages in the plan, by their indexes in the file.
    positions: &'a BTreeMap<usize, usize>,
    pub(super) linter: &'a mut Linter,
    pub(super) state: StageState,
    /// Position of the current instruction.
    pub(super) lines: Lines,
    /// The latest `CMD`, `ENTRYPOINT` and `HEALTHCHECK` of this stage.
    pub(super) singletons: BTreeMap<&'static str, Lines>,
}

impl<'a> StagePlanner<'a> {
    pub(super) fn new(
        build: &'a Build<'a>,
        graph: &'a Graph<'a>,
        positions: &'a BTreeMap<usize, usize>,
        linter: &'a mut Linter,
        state: StageState,
    ) -> Self {
        Self { build, graph, positions, linter, state, lines: Lines::default(), singletons: BTreeMap::new() }
    }

    pub(super) fn plan(mut self, stage: &SelectedStage, is_target: bool) -> Result<(Stage, StageState)> {
        let triggers = stage.triggers.iter().map(|trigger| ("ONBUILD ", trigger));
        let mut steps = Vec::new();
        for (prefix, instruction) in triggers.chain(stage.instructions.iter().map(|instruction| ("", instruction))) {
            steps.push(self.step(prefix, instruction).map_err(|error| error.at(instruction.lines))?);
        }
        if is_target {
            self.state.config.labels.extend(self.build.options.labels.clone());
        }

        let lines = stage.definition.lines;
        let document = self.state.config.to_document();
        self.build.budget.spend(config::size(&document)).map_err(|error| error.at(lines))?;

        let alias = stage.definition.from.name.as_ref().map(|name| format!(" AS {name}")).unwrap_or_default();
        let text = single_line(&format!("FROM {}{alias}", stage.base_name));
        let base = self.source_of(stage.base.clone());
        Ok((Stage { name: stage.name.clone(), text, lines, base, steps, document }, self.state))
    }

    fn step(&mut self, prefix: &str, instruction: &Instruction) -> Result<Step> {
        self.lines = instruction.lines;
        let Effect { created_by, action } = self.evaluate(&instruction.command)?;

        let text = instruction.canonical_text();
        let text = match (&instruction.command, &action) {
            (Command::Run(command), Action::Run(run)) => self.display_run(&text, command, run),
            (Command::Copy(_) | Command::Workdir(_), _) => self.display(&text, Style::Word, &self.state.variables),
            _ => text,
        };
        self.build.budget.spend_on([&created_by, &self.state.config.working_directory, &self.state.config.user])?;
        Ok(Step { text: single_line(&format!("{prefix}{text}")), lines: self.lines, created_by, action })
    }

    fn evaluate(&mut self, command: &Command) -> Result<Effect> {
        let created_by = match command {
            Command::Run(command) => return self.run(command),
            Command::Copy(command) => return self.copy(command),
            Command::Workdir(word) => return self.workdir(word),
            Command::From(_) => return Err(Error::invalid("FROM is not allowed within a stage")),
            Command::Arg(declarations) => self.arg(declarations)?,
            Command::Env(assignments) => self.env(assignments)?,
            Command::Label(assignments) => self.label(assignments)?,
            Command::Cmd(command) => self.cmd(command),
            Command::Entrypoint(command) => self.entrypoint(command),
            Command::Shell(shell) => self.shell(shell),
            Command::Healthcheck(check) => self.healthcheck(check),
            Command::Expose(words) => self.expose(words)?,
            Command::Volume(words) => self.volume(words)?,
            Command::User(word) => self.user(word)?,
            Command::StopSignal(word) => self.stop_signal(word)?,
            Command::Maintainer(name) => self.maintainer(name),
            Command::Onbuild(trigger) => self.onbuild(trigger),
        };
        Ok(Effect::metadata(created_by))
    }

    /// Expands an argument of the current instruction.
    pub(super) fn expand(&mut self, word: &str) -> Result<String> {
        let expansion = self.build.expand(word, &self.state.variables)?;
        Ok(self.report_unset(expansion))
    }

    /// Expands the value of a flag. An empty result is the same as no flag.
    pub(super) fn expand_flag(&mut self, word: Option<&str>) -> Result<Option<String>> {
        Ok(word.map(|word| self.expand(word)).transpose()?.filter(|value| !value.is_empty()))
    }

    /// Expands a here-document, in which the escape character is always a backslash.
    pub(super) fn expand_document(&mut self, content: &str) -> Result<String> {
        let expansion =
            expansion::expand(content, Style::HereDocument, '\\', &self.state.variables, &self.build.budget)?;
        Ok(self.report_unset(expansion))
    }

    fn report_unset(&mut self, Expansion { text, unset }: Expansion) -> String {
        for name in unset.iter().filter(|name| self.state.arguments.get(name).is_none()) {
            self.linter.report(Rule::UndefinedVar, self.lines, format!("no ARG or ENV in this stage defines ${name}"));
        }
        text
    }

    /// Expands a statement for display. Shell syntax that Dockerfiles do not have leaves it unchanged.
    pub(super) fn display(&self, text: &str, style: Style, variables: &Variables) -> String {
        let expansion = expansion::expand(text, style, self.build.dockerfile.escape, variables, &self.build.budget);
        expansion.map_or_else(|_| text.to_owned(), |expansion| expansion.text)
    }

    /// Resolves a path against the working directory.
    pub(super) fn absolute(&self, path: &str) -> String {
        path::resolve(&self.state.config.working_directory, path)
    }

    /// Resolves the value of `--from` or of a mount's `from`.
    pub(super) fn source(&self, name: Option<&str>) -> Result<Option<Source>> {
        name.map(|name| Ok(self.source_of(self.graph.resolve(name)?))).transpose()
    }

    fn source_of(&self, origin: Origin) -> Source {
        match origin {
            Origin::Stage(index) => Source::Stage(self.positions[&index]),
            Origin::External(source) => source,
        }
    }
}

fn single_line(text: &str) -> String {
    text.replace(['\r', '\n'], " ")
}
