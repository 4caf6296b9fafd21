//! Size of a run.

use anyhow::Context;

/// A part of the measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Pods that get a node.
    Placing,
    /// The same with and without a plugin that scores nodes.
    Plugin,
    /// Deployments that get another template.
    Rollout,
    /// A Deployment that is scaled.
    Scaling,
    /// The web page of a cluster with many pods.
    Dashboard,
}

/// Size of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    /// The only part to measure; `None` for all.
    part: Option<Part>,
    pub(crate) nodes: usize,
    /// Pods in each part.
    pub(crate) pods: usize,
}

impl Sizes {
    pub(crate) fn from_arguments(arguments: &[String]) -> anyhow::Result<Self> {
        let mut sizes = Self { part: None, nodes: 1_000, pods: 10_000 };
        for argument in arguments {
            let (name, value) = argument.split_once('=').unwrap_or((argument, ""));
            let number = || value.parse().with_context(|| format!("{argument}: {value:?} is not a number"));
            match (name, value) {
                ("--nodes", _) => sizes.nodes = number()?,
                ("--pods", _) => sizes.pods = number()?,
                ("--part", "placing") => sizes.part = Some(Part::Placing),
                ("--part", "plugin") => sizes.part = Some(Part::Plugin),
                ("--part", "rollout") => sizes.part = Some(Part::Rollout),
                ("--part", "scaling") => sizes.part = Some(Part::Scaling),
                ("--part", "dashboard") => sizes.part = Some(Part::Dashboard),
                _ => anyhow::bail!(
                    "unknown argument {argument:?}: there are --pods=N, --nodes=N and --part=placing, plugin, rollout, scaling or dashboard"
                ),
            }
        }
        Ok(sizes)
    }

    /// Whether a part is to be measured.
    pub(crate) fn includes(&self, part: Part) -> bool {
        self.part.is_none_or(|only| only == part)
    }
}
