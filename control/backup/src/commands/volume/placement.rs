//! Chooses the node for each restored volume.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;

use crate::cluster::StorageNode;

/// The nodes of the cluster, and the user's choices among them.
pub(super) struct Placement {
    nodes: Vec<StorageNode>,
    /// Chosen nodes by the former one. The empty name stands for all others.
    choices: BTreeMap<String, String>,
}

impl Placement {
    /// Parses the values of `--node`: `NEW`, or `OLD=NEW`.
    pub(super) fn new(nodes: Vec<StorageNode>, arguments: &[String]) -> anyhow::Result<Self> {
        let mut choices = BTreeMap::new();
        for argument in arguments {
            let (old, new) = argument.split_once('=').unwrap_or(("", argument));
            anyhow::ensure!(
                nodes.iter().any(|node| node.name == new),
                "--node: there is no node {new} that stores volumes"
            );
            let earlier = choices.insert(old.to_owned(), new.to_owned());
            anyhow::ensure!(earlier.is_none(), "--node: {argument} conflicts with an earlier value");
        }
        Ok(Self { nodes, choices })
    }

    /// Returns the node for a volume that was on `former`, and is now assigned to `current`. `all_former` has the nodes of
    /// the whole backup.
    ///
    /// Volumes of one former node get the same new one, also in separate commands, because a pod may need several of them.
    pub(super) fn choose(
        &self,
        former: &str,
        current: Option<&str>,
        all_former: &BTreeSet<String>,
        needs_docker: bool,
    ) -> anyhow::Result<&StorageNode> {
        let find = |name: &str| self.nodes.iter().find(|node| node.name == name);
        let chosen = self.choices.get(former).or(self.choices.get("")).and_then(|name| find(name));
        if let Some(node) = chosen.or(current.and_then(find)).or(find(former)) {
            return Ok(node);
        }

        let is_usable = |node: &&StorageNode| node.is_ready && !node.is_cordoned;
        let usable: Vec<&StorageNode> =
            self.nodes.iter().filter(is_usable).filter(|node| node.has_docker || !needs_docker).collect();
        let position = all_former.iter().position(|name| name == former).unwrap_or_default();

        let requirement = if needs_docker { " that serves the Docker API" } else { "" };
        let node = position.checked_rem(usable.len()).and_then(|position| usable.get(position).copied());
        node.with_context(|| format!("the cluster has no ready node{requirement}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(arguments: &[&str], former: &str, current: Option<&str>, needs_docker: bool) -> String {
        let node = |name: &str| StorageNode {
            name: name.to_owned(),
            is_ready: name != "down",
            has_docker: name == "y",
            ..StorageNode::default()
        };
        let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let all_former = ["a", "b", "c", "down"].map(str::to_owned).into();

        let placement = Placement::new(["down", "x", "y"].map(node).into(), &arguments);
        let name = placement.and_then(|it| Ok(it.choose(former, current, &all_former, needs_docker)?.name.clone()));
        name.unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn volumes_stay_on_existing_nodes_and_otherwise_spread_by_former_node() {
        assert_eq!(["a", "b", "c", "down"].map(|former| choose(&[], former, None, false)), ["x", "y", "x", "down"]);
        assert_eq!(choose(&[], "a", Some("y"), false), "y");
        assert_eq!(choose(&[], "a", None, true), "y");
    }

    #[test]
    fn the_option_takes_precedence() {
        assert_eq!(["a", "b"].map(|former| choose(&["a=y", "x"], former, Some("down"), false)), ["y", "x"]);
        assert_eq!(choose(&["a=z"], "a", None, false), "--node: there is no node z that stores volumes");
        assert_eq!(choose(&["x", "y"], "a", None, false), "--node: y conflicts with an earlier value");
    }
}
