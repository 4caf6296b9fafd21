//! Domain names in the form of messages (RFC 1035, 3.1): each label after its length, and an empty one at the end.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Most bytes of a name.
const NAME_MAX: usize = 255;
/// Most bytes of a label.
const LABEL_MAX: usize = 63;
/// The two bits of a length that make it a pointer to an earlier place of the message.
const POINTER: u8 = 0b1100_0000;

/// A domain name in lower case.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Name(Box<[u8]>);

/// A text that is no domain name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid domain name: expected dot-separated labels of 1 to 63 characters, at most 253 in total")]
pub struct InvalidName(String);

impl Name {
    /// Reads a name such as `example.com`, with or without a dot at its end.
    ///
    /// # Errors
    /// If a label or the whole is too long or empty.
    pub fn parse(text: &str) -> Result<Self, InvalidName> {
        let text_without_dot = text.strip_suffix('.').unwrap_or(text);
        if text_without_dot.is_empty() {
            return if text == "." { Ok(Self::root()) } else { Err(InvalidName(text.to_owned())) };
        }
        let labels = text_without_dot.split('.').map(str::as_bytes);
        Self::from_labels(labels).ok_or_else(|| InvalidName(text.to_owned()))
    }

    /// The name of all names' parent.
    #[must_use]
    pub fn root() -> Self {
        Self(Box::new([0]))
    }

    /// A name below this one; `None` if a label or the name becomes too long.
    #[must_use]
    pub fn child(&self, label: &[u8]) -> Option<Self> {
        Self::from_labels(std::iter::once(label).chain(self.labels()))
    }

    fn from_labels<'a>(labels: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        let mut bytes = Vec::with_capacity(64);
        for label in labels {
            let length = u8::try_from(label.len()).ok().filter(|length| (1..=LABEL_MAX).contains(&(*length).into()))?;
            bytes.push(length);
            bytes.extend(label);
        }
        bytes.push(0);
        (bytes.len() <= NAME_MAX).then(|| Self::from_wire(&bytes))
    }

    /// Takes the bytes of a valid name. Lengths are below any letter, so everything can be put in lower case.
    fn from_wire(bytes: &[u8]) -> Self {
        Self(bytes.to_ascii_lowercase().into())
    }

    /// Reads a name of a message, and returns also its spelling.
    pub(crate) fn read(message: &[u8], at: &mut usize) -> Option<(Self, Box<[u8]>)> {
        let mut spelling = Vec::with_capacity(64);
        expand(message, at, &mut spelling)?;
        Some((Self::from_wire(&spelling), spelling.into()))
    }

    /// The bytes as in a message.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The labels, without the empty one at the end.
    pub fn labels(&self) -> impl Iterator<Item = &[u8]> {
        let mut remaining = &*self.0;
        std::iter::from_fn(move || {
            let (&length, rest) = remaining.split_first()?;
            let (label, rest) = rest.split_at_checked(length.into())?;
            remaining = rest;
            (!label.is_empty()).then_some(label)
        })
    }

    /// Returns the part before the labels of `parent`, as in a message; `None` if the name is not `parent` or below it.
    #[must_use]
    pub fn below(&self, parent: &Self) -> Option<&[u8]> {
        let head = self.0.strip_suffix(&*parent.0)?;
        let mut at = 0;
        // The parent must begin at a label.
        while at < head.len() {
            at += 1 + usize::from(head[at]);
        }
        (at == head.len()).then_some(head)
    }
}

/// Appends a name of a message to `out`, and moves `at` behind it. Pointers only lead backwards, so this ends.
pub(crate) fn expand(message: &[u8], at: &mut usize, out: &mut Vec<u8>) -> Option<()> {
    let begin = out.len();
    let mut place = *at;
    let mut is_followed = false;
    let mut bound = place;
    loop {
        let length = *message.get(place)?;
        if length & POINTER == POINTER {
            let target = usize::from(u16::from_be_bytes([length & !POINTER, *message.get(place + 1)?]));
            if !is_followed {
                *at = place + 2;
                is_followed = true;
            }
            if target >= bound {
                return None;
            }
            (place, bound) = (target, target);
            continue;
        }
        if usize::from(length) > LABEL_MAX {
            return None;
        }
        let end = place + 1 + usize::from(length);
        out.extend(message.get(place..end)?);
        if out.len() - begin > NAME_MAX {
            return None;
        }
        place = end;
        if length == 0 {
            if !is_followed {
                *at = place;
            }
            return Some(());
        }
    }
}

impl TryFrom<String> for Name {
    type Error = InvalidName;

    /// Reads a name as it is displayed, with its escapes.
    fn try_from(text: String) -> Result<Self, InvalidName> {
        if !text.contains('\\') {
            return Self::parse(&text);
        }
        let labels: Option<Vec<Vec<u8>>> = text.split_terminator('.').map(unescape).collect();
        labels.and_then(|labels| Self::from_labels(labels.iter().map(Vec::as_slice))).ok_or(InvalidName(text))
    }
}

/// Returns the bytes of a label in which a backslash and three digits stand for one byte.
fn unescape(label: &str) -> Option<Vec<u8>> {
    let mut parts = label.split('\\');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(3)?;
        bytes.push(digits.parse().ok()?);
        bytes.extend(rest.as_bytes());
    }
    Some(bytes)
}

impl From<Name> for String {
    fn from(name: Name) -> Self {
        name.to_string()
    }
}

impl fmt::Display for Name {
    /// With a dot at the end. Bytes other than letters, digits and `-_*` are escaped as in zone files.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.len() == 1 {
            return f.write_str(".");
        }
        for label in self.labels() {
            for byte in label {
                match byte {
                    b'-' | b'_' | b'*' | b'/' => write!(f, "{}", char::from(*byte))?,
                    byte if byte.is_ascii_alphanumeric() => write!(f, "{}", char::from(*byte))?,
                    byte => write!(f, "\\{byte:03}")?,
                }
            }
            f.write_str(".")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        Name::parse(text).unwrap()
    }

    #[test]
    fn texts_that_are_no_names_are_refused() {
        let long = "a".repeat(64);
        let many = "abc.".repeat(64);
        for text in ["", "..", "a..b", ".a", &long, &many] {
            assert!(Name::parse(text).is_err(), "{text}");
        }
        assert_eq!(name("Web.Example.COM.").to_string(), "web.example.com.");
        assert_eq!(name(".").to_string(), ".");
        assert_eq!(name(".").child(b"Org"), Some(name("org")));
    }

    #[test]
    fn a_parent_ends_at_a_label() {
        let parent = name("cluster.local");
        assert_eq!(name("svc.cluster.local").below(&parent), Some(&b"\x03svc"[..]));
        assert_eq!(parent.below(&parent), Some(&b""[..]));
        assert_eq!(name("mycluster.local").below(&parent), None);
        // The last letter of a label is the length of the next one.
        let tricky = Name::from_labels([b"a\x07cluster".as_slice(), b"local"].into_iter()).unwrap();
        assert_eq!(tricky.below(&parent), None);
    }

    #[test]
    fn pointers_lead_only_backwards() {
        let message = b"\x03com\0\x01a\xc0\x00\xc0\x05\xc0\x0b";
        let read = |mut at| Name::read(message, &mut at).map(|(name, _)| (name.to_string(), at));
        assert_eq!(read(5), Some(("a.com.".to_owned(), 9)));
        assert_eq!(read(9), Some(("a.com.".to_owned(), 11)));
        assert_eq!(read(11), None, "it points to itself");
        assert_eq!(read(12), None, "it is cut off");
    }
}
