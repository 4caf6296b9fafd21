//! Comparison of two states of an object, as sets of paths.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::field_set::SetNode;
use super::merge_schema::{MergeSchema, ValueForm};
use super::ordered_value::equal_values;
use super::{FieldSet, PathElement};

/// The difference between two states. Each path is in at most one of the sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Comparison {
    /// Paths of the first state only.
    pub(super) removed: FieldSet,
    /// Paths of both states, with different values.
    pub(super) modified: FieldSet,
    /// Paths of the second state only.
    pub(super) added: FieldSet,
}

/// The change at one path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Difference {
    Removed,
    Modified,
    Added,
}

impl Comparison {
    /// Whether the states are equal.
    pub(super) fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.modified.is_empty() && self.added.is_empty()
    }

    /// The paths that the second state sets.
    pub(super) fn assigned(&self) -> FieldSet {
        self.modified.union(&self.added)
    }

    /// Applies a function to each of the three sets.
    pub(super) fn map_sets(&self, filter: impl Fn(&FieldSet) -> FieldSet) -> Self {
        Self { removed: filter(&self.removed), modified: filter(&self.modified), added: filter(&self.added) }
    }

    fn union(&self, other: &Self) -> Self {
        Self {
            removed: self.removed.union(&other.removed),
            modified: self.modified.union(&other.modified),
            added: self.added.union(&other.added),
        }
    }
}

/// Compares two objects.
///
/// # Errors
/// If an item of a list has no keys that identify it.
pub(super) fn compare(schema: MergeSchema, before: &Value, after: &Value) -> Result<Comparison, String> {
    compare_values(schema, Some(before), Some(after)).map(|(_, below)| below)
}

/// The change at a path, and the changes below it.
type Outcome = (Option<Difference>, Comparison);

fn compare_values(schema: MergeSchema, before: Option<&Value>, after: Option<&Value>) -> Result<Outcome, String> {
    match (before, after) {
        (None, None) => Ok(Outcome::default()),
        (Some(before), Some(after)) if before == after => Ok(Outcome::default()),
        (Some(old), None) => {
            Ok((Some(Difference::Removed), Comparison { removed: paths_below(schema, old)?, ..Comparison::default() }))
        }
        (None, Some(new)) => {
            Ok((Some(Difference::Added), Comparison { added: paths_below(schema, new)?, ..Comparison::default() }))
        }
        (Some(old), Some(new)) => {
            let old_form = schema.form(old);
            let new_form = schema.form(new);
            let (change, below) = compare_as(new_form, schema, old, new)?;
            if old_form == new_form {
                return Ok((change, below));
            }
            // An untyped field can change its form; then the old value is removed in its old form.
            let (old_change, old_below) = compare_as(old_form, schema, old, new)?;
            Ok((change.or(old_change), below.union(&old_below)))
        }
    }
}

/// Compares two different values as having a form, which one of them may lack.
fn compare_as(form: ValueForm, schema: MergeSchema, before: &Value, after: &Value) -> Result<Outcome, String> {
    let below = match (form, fields(before), fields(after)) {
        _ if schema.is_leaf(form) => None,
        (ValueForm::Scalar, ..) | (ValueForm::Map, None, None) => None,
        (ValueForm::Map, old, new) => Some(compare_maps(schema, old, new)?),
        (ValueForm::List, ..) => match (items(before), items(after)) {
            ([], []) => None,
            (old, new) => Some(compare_lists(schema, old, new)?),
        },
    };
    let is_modified = below.is_none() && !equal_values(before, after);
    Ok((is_modified.then_some(Difference::Modified), below.unwrap_or_default()))
}

/// Returns all paths in a value that only one of the states has.
fn paths_below(schema: MergeSchema, value: &Value) -> Result<FieldSet, String> {
    let form = schema.form(value);
    let mut nodes = Vec::new();
    match (form, value) {
        _ if schema.is_leaf(form) => return Ok(FieldSet::default()),
        (ValueForm::Map, Value::Object(fields)) => {
            nodes.reserve_exact(fields.len());
            for (name, value) in fields {
                let (schema, name) = schema.named_field(name);
                let children = paths_below(schema, value)?;
                nodes.push(SetNode { element: PathElement::Field(name), is_member: true, children });
            }
        }
        (ValueForm::List, Value::Array(items)) => return Ok(compare_lists(schema, &[], items)?.added),
        _ => {}
    }
    Ok(nodes.into())
}

/// Returns the fields of an object that is not empty.
fn fields(value: &Value) -> Option<&Map<String, Value>> {
    value.as_object().filter(|fields| !fields.is_empty())
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Compares an object that both states have; `None` stands for an empty one.
fn compare_maps(
    schema: MergeSchema,
    before: Option<&Map<String, Value>>,
    after: Option<&Map<String, Value>>,
) -> Result<Comparison, String> {
    let added = after.map_or(0, Map::len).saturating_sub(before.map_or(0, Map::len));
    let mut comparison = ComparisonBuilder { added: Vec::with_capacity(added), ..ComparisonBuilder::default() };
    let mut visit = |name: &str, old: Option<&Value>, new: Option<&Value>| {
        let old = old.or_else(|| schema.implied_value(name));
        let new = new.or_else(|| schema.implied_value(name).filter(|value| value.is_object()));
        if old != new {
            let (schema, name) = schema.named_field(name);
            comparison.push(PathElement::Field(name), compare_values(schema, old, new)?);
        }
        Ok::<(), String>(())
    };
    for (name, old) in before.into_iter().flatten() {
        visit(name, Some(old), after.and_then(|after| after.get(name)))?;
    }
    for (name, new) in after.into_iter().flatten() {
        if before.is_none_or(|before| !before.contains_key(name)) {
            visit(name, None, Some(new))?;
        }
    }
    Ok(comparison.into())
}

/// Items with the same path element are owned together, as one value.
fn compare_lists(schema: MergeSchema, before: &[Value], after: &[Value]) -> Result<Comparison, String> {
    let mut groups: BTreeMap<PathElement, (Vec<&Value>, Vec<&Value>)> = BTreeMap::new();
    for item in before {
        groups.entry(schema.path_element(item)?).or_default().0.push(item);
    }
    for item in after {
        groups.entry(schema.path_element(item)?).or_default().1.push(item);
    }
    let mut comparison = ComparisonBuilder::default();
    for (element, (olds, news)) in groups {
        let old = olds.first().copied();
        let new = news.first().copied();
        match (olds.len(), news.len()) {
            (..2, ..2) => comparison.push(element, compare_values(schema.item(), old, new)?),
            (2.., 2..) if olds == news => {}
            (2.., 2..) => comparison.push(element, (Some(Difference::Modified), Comparison::default())),
            (2.., _) => {
                comparison.push(element.clone(), compare_values(schema.item(), None, new)?);
                comparison.push(element, (Some(Difference::Removed), Comparison::default()));
            }
            (_, 2..) => {
                comparison.push(element.clone(), compare_values(schema.item(), old, None)?);
                comparison.push(element, (Some(Difference::Added), Comparison::default()));
            }
        }
    }
    Ok(comparison.into())
}

/// Collects the changes of an object's fields or a list's items.
#[derive(Default)]
struct ComparisonBuilder {
    removed: Vec<SetNode>,
    modified: Vec<SetNode>,
    added: Vec<SetNode>,
}

impl ComparisonBuilder {
    fn push(&mut self, element: PathElement, (change_here, below): Outcome) {
        let mut push = |change, element, children| {
            let nodes = match change {
                Difference::Removed => &mut self.removed,
                Difference::Modified => &mut self.modified,
                Difference::Added => &mut self.added,
            };
            nodes.push(SetNode { element, is_member: change_here == Some(change), children });
        };
        let has = |change, below: &FieldSet| change_here == Some(change) || !below.is_empty();
        for (change, below) in [(Difference::Removed, below.removed), (Difference::Modified, below.modified)] {
            if has(change, &below) {
                push(change, element.clone(), below);
            }
        }
        // Most paths are added, so these get the element itself.
        if has(Difference::Added, &below.added) {
            push(Difference::Added, element, below.added);
        }
    }
}

impl From<ComparisonBuilder> for Comparison {
    fn from(builder: ComparisonBuilder) -> Self {
        let ComparisonBuilder { removed, modified, added } = builder;
        Self { removed: removed.into(), modified: modified.into(), added: added.into() }
    }
}
