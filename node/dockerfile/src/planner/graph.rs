//! The dependencies between stages, images and named contexts.
//!
//! A stage may only use earlier stages. One pass from the target to the top of the file therefore finds all that it needs,
//! and the order of the file is a valid order to build them in.

use std::collections::{BTreeMap, BTreeSet};

use std_ext::CollectBTree;

use super::{Build, arguments, config};
use crate::error::{Error, Result};
use crate::lint::{Linter, Rule};
use crate::plan::{ImageRequest, Lines, Platform, Source};
use crate::reference;
use crate::syntax::instruction::{Command, Instruction};
use crate::syntax::{self, StageDefinition};

/// The cost of one byte of a trigger. An instruction takes many times the memory of its text once it is planned.
const TRIGGER_COST: usize = 64;

/// The thing that a name in `FROM`, `--from` or `from=` refers to.
#[derive(Clone, Debug)]
pub(super) enum Origin {
    /// A stage, by its index in the file.
    Stage(usize),
    /// Anything else.
    External(Source),
}

/// The stages that the target needs.
pub(super) struct Selection<'a> {
    /// In the order of the file.
    pub(super) stages: Vec<SelectedStage<'a>>,
    /// Images without a config. Their triggers may add stages.
    pub(super) missing_images: Vec<(ImageRequest, Lines)>,
}

/// A stage that the target needs.
pub(super) struct SelectedStage<'a> {
    /// Its index in the file.
    pub(super) index: usize,
    pub(super) definition: &'a StageDefinition,
    pub(super) name: String,
    /// The name of the base, after expansion.
    pub(super) base_name: &'a str,
    pub(super) base: Origin,
    pub(super) platform: &'a Platform,
    pub(super) triggers: Vec<Instruction>,
    /// Empty if a named context replaces the stage.
    pub(super) instructions: &'a [Instruction],
}

/// A stage with its `FROM` evaluated.
struct Node {
    base_name: String,
    base: Origin,
    platform: Platform,
    /// Whether a named context replaces the stage. That context is then its base.
    is_replaced: bool,
}

/// All stages of a Dockerfile, and the names that they can use.
pub(super) struct Graph<'a> {
    build: &'a Build<'a>,
    nodes: Vec<Node>,
    /// Indexes of the named stages. The last one of a name wins.
    stages: BTreeMap<&'a str, usize>,
    /// Keys of the named contexts, by their short form.
    contexts: BTreeMap<&'a str, &'a String>,
}

impl<'a> Graph<'a> {
    pub(super) fn new(build: &'a Build<'a>, linter: &mut Linter) -> Result<Self> {
        let keys = build.options.file_contexts.iter().chain(build.options.image_contexts.keys());
        let contexts = keys.map(|key| (reference::familiar(key), key)).collect_btree();
        let mut graph = Self { build, nodes: Vec::new(), stages: BTreeMap::new(), contexts };

        let declared = arguments::declared_names(&build.dockerfile.preamble);
        for (index, definition) in build.dockerfile.stages.iter().enumerate() {
            let mut unset = BTreeSet::new();
            let node = graph.evaluate_from(definition, &mut unset).map_err(|error| error.at(definition.lines))?;
            for name in unset.iter().filter(|name| !declared.contains(name.as_str())) {
                let message = format!("${name} is not declared by an ARG before the first FROM");
                linter.report(Rule::UndefinedArgInFrom, definition.lines, message);
            }
            graph.nodes.push(node);
            graph.stages.extend(definition.from.name.as_deref().map(|name| (name, index)));
        }
        Ok(graph)
    }

    /// Evaluates a `FROM`, while only the stages above it are known. Collects the variables that have no value.
    fn evaluate_from(&self, definition: &StageDefinition, unset: &mut BTreeSet<String>) -> Result<Node> {
        let from = &definition.from;
        let mut expand = |word: &str| {
            let expansion = self.build.expand(word, &self.build.globals)?;
            unset.extend(expansion.unset);
            Ok::<_, Error>(expansion.text)
        };

        let base_name = expand(&from.base)?;
        if base_name.is_empty() {
            return Err(Error::invalid(format!("base name ({}) should not be blank", from.base)));
        }
        let platform = match &from.platform {
            Some(word) => expand(word)?
                .parse()
                .map_err(|error: Error| error.context(&format!("failed to parse platform {word}")))?,
            None => self.build.options.target_platform.clone(),
        };

        let replacement = from.name.as_ref().and_then(|name| self.named_context(name, &platform));
        let is_replaced = replacement.is_some();
        let base = replacement.map_or_else(|| self.resolve_name(&base_name, &platform), Origin::External);
        Ok(Node { base_name, base, platform, is_replaced })
    }

    /// Resolves the value of `--from` or of a mount's `from`.
    pub(super) fn resolve(&self, name: &str) -> Result<Origin> {
        if name.contains('$') {
            return Err(Error::invalid(format!(
                "variable expansion is not supported for --from: add \"FROM {name} AS NAME\", and use that stage"
            )));
        }
        match name.parse::<i64>() {
            Ok(number) => {
                let index = usize::try_from(number).ok().filter(|index| *index < self.nodes.len());
                index
                    .map(|index| self.stage(index))
                    .ok_or_else(|| Error::invalid(format!("invalid stage index {number}")))
            }
            Err(_) => Ok(self.resolve_name(name, &self.build.options.target_platform)),
        }
    }

    fn resolve_name(&self, name: &str, platform: &Platform) -> Origin {
        if let Some(index) = self.stages.get(name.to_ascii_lowercase().as_str()) {
            return self.stage(*index);
        }
        Origin::External(self.named_context(name, platform).unwrap_or_else(|| image(name, platform)))
    }

    fn stage(&self, index: usize) -> Origin {
        let node = &self.nodes[index];
        if node.is_replaced { node.base.clone() } else { Origin::Stage(index) }
    }

    fn named_context(&self, name: &str, platform: &Platform) -> Option<Source> {
        let key = *self.contexts.get(reference::familiar(name)).filter(|_| !matches!(name, "scratch" | "context"))?;
        let reference = self.build.options.image_contexts.get(key);
        Some(reference.map_or_else(|| Source::Context(key.clone()), |reference| image(reference, platform)))
    }

    /// Finds the stages and images that the target needs.
    pub(super) fn select(&self) -> Result<Selection<'_>> {
        let mut pending = BTreeSet::from([self.target()?]);
        let mut stages = Vec::new();
        let mut missing = BTreeMap::<ImageRequest, Lines>::new();
        while let Some(index) = pending.pop_last() {
            let stage = self.load(index)?;
            let mut dependencies = vec![(stage.base.clone(), stage.definition.lines)];
            for instruction in stage.triggers.iter().chain(stage.instructions) {
                for name in referenced_names(instruction) {
                    let origin = self.resolve(name).map_err(|error| error.at(instruction.lines))?;
                    dependencies.push((origin, instruction.lines));
                }
            }

            // Going backwards leaves each image with the first instruction that names it.
            for (origin, lines) in dependencies.into_iter().rev() {
                match origin {
                    Origin::Stage(other) if other >= index => return Err(self.order_error(index, other).at(lines)),
                    Origin::Stage(other) => pending.extend([other]),
                    Origin::External(Source::Image(request)) if !self.build.images.contains_key(&request) => {
                        missing.insert(request, lines);
                    }
                    Origin::External(_) => {}
                }
            }
            stages.push(stage);
        }

        stages.reverse();
        let mut missing_images = Vec::from_iter(missing);
        missing_images.sort_by_key(|(_, lines)| lines.first);
        Ok(Selection { stages, missing_images })
    }

    fn target(&self) -> Result<usize> {
        let Some(name) = self.build.target() else { return Ok(self.nodes.len() - 1) };
        self.stages.get(name.to_ascii_lowercase().as_str()).copied().ok_or_else(|| {
            Error::invalid(format!("target stage {name:?} could not be found"))
                .suggest(name, self.stages.keys().copied())
        })
    }

    /// Returns a stage with the triggers of its base.
    fn load(&self, index: usize) -> Result<SelectedStage<'_>> {
        let definitions = &self.build.dockerfile.stages;
        let (definition, node) = (&definitions[index], &self.nodes[index]);
        let triggers = match &node.base {
            Origin::Stage(base) => definitions[*base].triggers.clone(),
            Origin::External(Source::Image(request)) => {
                self.build.images.get(request).map(config::triggers).unwrap_or_default()
            }
            Origin::External(_) => Vec::new(),
        };
        let size = triggers.iter().map(|trigger| trigger.len() * TRIGGER_COST).sum();
        self.build.budget.spend(size).map_err(|error| error.at(definition.lines))?;

        Ok(SelectedStage {
            index,
            definition,
            name: self.name(index),
            base_name: &node.base_name,
            base: node.base.clone(),
            platform: &node.platform,
            triggers: triggers
                .iter()
                .map(|trigger| syntax::parse_trigger(trigger, definition.lines))
                .collect::<Result<_>>()?,
            instructions: if node.is_replaced { &[] } else { &definition.instructions },
        })
    }

    fn name(&self, index: usize) -> String {
        self.build.dockerfile.stages[index].from.name.clone().unwrap_or_else(|| format!("stage-{index}"))
    }

    /// Explains a reference from a stage to itself or to a later one.
    fn order_error(&self, index: usize, later: usize) -> Error {
        let name = self.name(index);
        let mut visited = BTreeSet::new();
        let mut pending = vec![later];
        while let Some(current) = pending.pop() {
            if current == index {
                return Error::invalid(format!("circular dependency detected on stage: {name}"));
            }
            if visited.insert(current) {
                let names = self.build.dockerfile.stages[current].instructions.iter().flat_map(referenced_names);
                let origins =
                    names.filter_map(|name| self.resolve(name).ok()).chain([self.nodes[current].base.clone()]);
                pending.extend(
                    origins.filter_map(|origin| if let Origin::Stage(next) = origin { Some(next) } else { None }),
                );
            }
        }

        let later = self.name(later);
        Error::invalid(format!(
            "cannot copy from stage {later:?}, it needs to be defined before current stage {name:?}"
        ))
    }
}

fn image(reference: &str, platform: &Platform) -> Source {
    match reference {
        "scratch" => Source::Scratch,
        _ => Source::Image(ImageRequest { reference: reference.to_owned(), platform: platform.clone() }),
    }
}

/// Returns the names of the stages, images and contexts that an instruction reads.
fn referenced_names(instruction: &Instruction) -> Vec<&str> {
    match &instruction.command {
        Command::Copy(copy) => copy.from.as_deref().into_iter().collect(),
        Command::Run(run) => run.mounts.iter().filter_map(|mount| mount.origin()).collect(),
        _ => Vec::new(),
    }
}
