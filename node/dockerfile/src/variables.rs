//! A set of variables that keeps their order.

use std::collections::BTreeMap;

/// Variables in the order of their first assignment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Variables {
    pairs: Vec<(String, String)>,
    positions: BTreeMap<String, usize>,
}

impl Variables {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.positions.get(name).map(|position| self.pairs[*position].1.as_str())
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        match self.positions.get(name) {
            Some(position) => self.pairs[*position].1 = value.to_owned(),
            None => {
                self.positions.insert(name.to_owned(), self.pairs.len());
                self.pairs.push((name.to_owned(), value.to_owned()));
            }
        }
    }

    pub(crate) fn pairs(&self) -> &[(String, String)] {
        &self.pairs
    }

    /// All names and values.
    pub(crate) fn strings(&self) -> impl Iterator<Item = &String> {
        self.pairs.iter().flat_map(|(name, value)| [name, value])
    }
}
