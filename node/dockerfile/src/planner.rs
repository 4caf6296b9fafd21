//! Planning: selects the stages that the target needs, and evaluates their instructions.

mod arguments;
mod graph;
mod stage;
mod config;
mod metadata;
mod run;
mod mounts;
mod copy;
mod ports;
mod signals;

use std::collections::BTreeMap;

use std_ext::CollectBTree;

use self::graph::{Graph, Origin, Selection};
use self::stage::{StagePlanner, StageState};
use crate::error::Result;
use crate::expansion::{self, Expansion, Style};
use crate::limits::Budget;
use crate::lint::CheckSettings;
use crate::plan::{ImageConfigs, Options, Plan, Planning};
use crate::syntax::{Dockerfile, directives};
use crate::variables::Variables;

/// The inputs and limits that all stages of a build share.
struct Build<'a> {
    dockerfile: &'a Dockerfile,
    options: &'a Options,
    images: &'a ImageConfigs,
    /// The platform arguments, and the arguments before the first `FROM`.
    globals: Variables,
    budget: Budget,
}

impl Build<'_> {
    /// The name of the stage to build. Clients send an empty name for the default.
    fn target(&self) -> Option<&str> {
        self.options.target.as_deref().filter(|target| !target.is_empty())
    }

    /// Returns the value of an `ARG`. Its default is only evaluated if there is no `--build-arg`.
    fn argument(&self, name: &str, default: impl FnOnce() -> Result<Option<String>>) -> Result<Option<String>> {
        let value = self.options.arguments.get(name).map_or_else(default, |value| Ok(Some(value.clone())))?;
        self.budget.spend_on(&value)?;
        Ok(value)
    }

    /// Expands an argument of an instruction.
    fn expand(&self, word: &str, variables: &Variables) -> Result<Expansion> {
        expansion::expand(word, Style::Word, self.dockerfile.escape, variables, &self.budget)
    }
}

impl Dockerfile {
    /// Plans a build, or asks for the configs of images.
    ///
    /// Call it again with those configs. It may then ask for more, because `ONBUILD` triggers can name further images.
    pub fn plan(&self, options: &Options, images: &ImageConfigs) -> Result<Planning> {
        let mut linter = self.linter.clone();
        if let Some(frontend) = options.arguments.get("BUILDKIT_SYNTAX") {
            directives::check_frontend(frontend)?;
        }
        if let Some(checks) = options.arguments.get("BUILDKIT_DOCKERFILE_CHECK") {
            linter.configure(CheckSettings::parse(checks)?);
        }

        let mut build =
            Build { dockerfile: self, options, images, globals: Variables::default(), budget: Budget::new() };
        build.globals = arguments::globals(&build)?;
        let graph = Graph::new(&build, &mut linter)?;
        let Selection { stages: selected, missing_images } = graph.select()?;
        if !missing_images.is_empty() {
            return Ok(Planning::NeedsImages(missing_images));
        }

        let positions: BTreeMap<usize, usize> = selected.iter().map(|stage| stage.index).zip(0..).collect_btree();
        let mut states: Vec<StageState> = Vec::new();
        let mut stages = Vec::new();
        for stage in &selected {
            let state = match &stage.base {
                Origin::Stage(index) => states[positions[index]].inherit(&build.budget),
                Origin::External(source) => Ok(StageState::new(&build, source, stage, &mut linter)),
            };
            let state = state.map_err(|error| error.at(stage.definition.lines))?;
            let planner = StagePlanner::new(&build, &graph, &positions, &mut linter, state);
            let (stage, state) = planner.plan(stage, stages.len() + 1 == selected.len())?;
            stages.push(stage);
            states.push(state);
        }

        let unused_arguments = arguments::unused(&build, &selected);
        Ok(Planning::Ready(Plan { stages, warnings: linter.finish()?, unused_arguments }))
    }
}
