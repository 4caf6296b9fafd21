//! The path of a field.

use std::ops::Deref;

use arrayvec::ArrayString;

/// Longest path that needs no allocation, in bytes. The deepest fields of a pod's template fit.
const INLINE_MAX: usize = 116;

/// A path such as `spec.containers[0].image`. Validation makes hundreds for each pod, and reads almost none.
#[derive(Clone, Debug)]
pub(super) enum FieldPath {
    Inline(ArrayString<INLINE_MAX>),
    Long(String),
}

impl FieldPath {
    pub(super) fn new(text: &str) -> Self {
        ArrayString::from(text).map_or_else(|_| Self::Long(text.to_owned()), Self::Inline)
    }

    /// The path of a field of this object.
    pub(super) fn field(&self, name: &str) -> Self {
        if self.is_empty() { Self::new(name) } else { self.followed_by([".", name]) }
    }

    /// The path of an entry of this map.
    pub(super) fn entry(&self, key: &str) -> Self {
        self.followed_by(["[", key, "]"])
    }

    /// The path of an item of this list.
    pub(super) fn item(&self, index: usize) -> Self {
        self.entry(itoa::Buffer::new().format(index))
    }

    fn followed_by<const N: usize>(&self, parts: [&str; N]) -> Self {
        let mut path = self.clone();
        for part in parts {
            match &mut path {
                Self::Inline(text) if text.remaining_capacity() >= part.len() => text.push_str(part),
                Self::Inline(text) => path = Self::Long([text, part].concat()),
                Self::Long(text) => text.push_str(part),
            }
        }
        path
    }
}

impl Deref for FieldPath {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Inline(text) => text,
            Self::Long(text) => text,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_of_any_length_is_whole() {
        for length in 1..2 * INLINE_MAX {
            let name = "a".repeat(length);
            let path = FieldPath::new("").field(&name).item(12).field("labels").entry("größe");
            assert_eq!(*path, format!("{name}[12].labels[größe]"));
        }
    }
}
