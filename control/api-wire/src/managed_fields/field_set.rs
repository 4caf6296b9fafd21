//! Sets of field paths, with the operations of structured-merge-diff.

use std::cmp::Ordering;
use std::sync::Arc;

use super::PathElement;

/// A set of paths, as a tree: nodes sorted by path element, none of them empty.
///
/// Sets share their branches, because every write derives several from each other that differ in few paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSet(Option<Arc<[SetNode]>>);

/// A path element at which paths of a [`FieldSet`] end or continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SetNode {
    pub(super) element: PathElement,
    /// Whether a path of the set ends here.
    pub(super) is_member: bool,
    /// The rest of the paths that continue here.
    pub(super) children: FieldSet,
}

impl SetNode {
    fn is_empty(&self) -> bool {
        !self.is_member && self.children.is_empty()
    }

    fn non_empty(element: &PathElement, owned: bool, below: FieldSet) -> Option<Self> {
        let node = Self { element: element.clone(), is_member: owned, children: below };
        (!node.is_empty()).then_some(node)
    }
}

impl FieldSet {
    fn of_sorted(nodes: Vec<SetNode>) -> Self {
        Self((!nodes.is_empty()).then(|| nodes.into()))
    }

    /// The set with one path of fields.
    #[must_use]
    pub fn from_path(path: &[&str]) -> Self {
        let [first, rest @ ..] = path else { return Self::default() };
        Self::of_sorted(vec![SetNode {
            element: PathElement::field(first),
            is_member: rest.is_empty(),
            children: Self::from_path(rest),
        }])
    }

    /// Whether the set has no path.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn nodes(&self) -> &[SetNode] {
        self.0.as_deref().unwrap_or_default()
    }

    /// The node of that path element.
    pub(super) fn node(&self, element: &PathElement) -> Option<&SetNode> {
        let nodes = self.nodes();
        nodes.binary_search_by(|node| node.element.cmp(element)).ok().and_then(|index| nodes.get(index))
    }

    /// Whether the path is in the set.
    #[must_use]
    pub fn has(&self, path: &[PathElement]) -> bool {
        match path {
            [] => false,
            [last] => self.node(last).is_some_and(|node| node.is_member),
            [first, rest @ ..] => self.node(first).is_some_and(|node| node.children.has(rest)),
        }
    }

    /// The paths that are in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        if self.is_empty() || other.is_empty() {
            return Self(self.0.clone().or_else(|| other.0.clone()));
        }
        self.zip_with(other, |pair| match pair {
            NodePair::Both(a, b) => {
                SetNode::non_empty(&a.element, a.is_member || b.is_member, a.children.union(&b.children))
            }
            NodePair::Left(node) | NodePair::Right(node) => Some(node.clone()),
        })
    }

    /// The paths that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        self.zip_with(other, |pair| match pair {
            NodePair::Both(a, b) => {
                SetNode::non_empty(&a.element, a.is_member && b.is_member, a.children.intersection(&b.children))
            }
            NodePair::Left(_) | NodePair::Right(_) => None,
        })
    }

    /// The paths of this set that are not in the other.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        self.zip_with(other, |pair| match pair {
            NodePair::Both(a, b) => {
                SetNode::non_empty(&a.element, a.is_member && !b.is_member, a.children.difference(&b.children))
            }
            NodePair::Left(node) => Some(node.clone()),
            NodePair::Right(_) => None,
        })
    }

    /// The paths of this set that neither are in the other nor continue one of its paths.
    #[must_use]
    pub fn recursive_difference(&self, other: &Self) -> Self {
        self.zip_with(other, |pair| match pair {
            NodePair::Both(_, b) if b.is_member => None,
            NodePair::Both(a, b) => {
                SetNode::non_empty(&a.element, a.is_member, a.children.recursive_difference(&b.children))
            }
            NodePair::Left(node) => Some(node.clone()),
            NodePair::Right(_) => None,
        })
    }

    /// The paths that begin with these fields.
    #[must_use]
    pub fn with_prefix(&self, fields: &[&str]) -> Self {
        let [first, rest @ ..] = fields else { return self.clone() };
        let node = self.node(&PathElement::field(first));
        node.and_then(|node| {
            SetNode::non_empty(&node.element, rest.is_empty() && node.is_member, node.children.with_prefix(rest))
        })
        .into_iter()
        .collect()
    }

    /// All paths. Those that end at a level come before those that continue it, as in Kubernetes.
    #[must_use]
    pub fn paths(&self) -> Vec<Vec<PathElement>> {
        let mut paths = Vec::new();
        self.collect(&mut Vec::new(), &mut paths);
        paths
    }

    fn collect(&self, prefix: &mut Vec<PathElement>, paths: &mut Vec<Vec<PathElement>>) {
        for node in self.nodes().iter().filter(|node| node.is_member) {
            paths.push(prefix.iter().chain([&node.element]).cloned().collect());
        }
        for node in self.nodes() {
            prefix.push(node.element.clone());
            node.children.collect(prefix, paths);
            prefix.pop();
        }
    }

    /// Walks both sets side by side and collects the nodes that `choose` returns.
    fn zip_with(&self, other: &Self, choose: impl Fn(NodePair<'_>) -> Option<SetNode>) -> Self {
        let mut nodes = Vec::with_capacity(self.nodes().len());
        let mut left = self.nodes().iter().peekable();
        let mut right = other.nodes().iter().peekable();
        loop {
            let order = match (left.peek(), right.peek()) {
                (Some(a), Some(b)) => a.element.cmp(&b.element),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return Self::of_sorted(nodes),
            };
            let a = if order.is_le() { left.next() } else { None };
            let b = if order.is_ge() { right.next() } else { None };
            nodes.extend(match (a, b) {
                (Some(a), Some(b)) => choose(NodePair::Both(a, b)),
                (Some(a), None) => choose(NodePair::Left(a)),
                (None, Some(b)) => choose(NodePair::Right(b)),
                (None, None) => None,
            });
        }
    }
}

impl FromIterator<SetNode> for FieldSet {
    fn from_iter<I: IntoIterator<Item = SetNode>>(nodes: I) -> Self {
        Vec::from_iter(nodes).into()
    }
}

/// Nodes may come in any order and with duplicate elements; empty ones are dropped.
impl From<Vec<SetNode>> for FieldSet {
    fn from(mut nodes: Vec<SetNode>) -> Self {
        nodes.retain(|node| !node.is_empty());
        nodes.sort_by(|a, b| a.element.cmp(&b.element));
        nodes.dedup_by(|next, merged| {
            let is_same = next.element == merged.element;
            if is_same {
                merged.is_member |= next.is_member;
                merged.children = merged.children.union(&next.children);
            }
            is_same
        });
        Self::of_sorted(nodes)
    }
}

/// The nodes of two sets at one path element.
enum NodePair<'a> {
    Both(&'a SetNode, &'a SetNode),
    Left(&'a SetNode),
    Right(&'a SetNode),
}
