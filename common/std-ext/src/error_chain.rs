//! An error and its causes as one message.

use std::error::Error;

/// Joins the messages of an error and its causes with colons. A cause that the message already quotes is skipped.
#[must_use]
pub fn error_chain(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| (*cause).source()).map(ToString::to_string);
    causes.fold(error.to_string(), |message, cause| match message.contains(&cause) {
        true => message,
        false => format!("{message}: {cause}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Layer(&'static str, #[source] Option<Box<dyn Error>>);

    #[test]
    fn every_cause_appears_once() {
        let root = Layer("disk full", None);
        let write = Layer("cannot write: disk full", Some(Box::new(root)));
        assert_eq!(error_chain(&Layer("cannot save", Some(Box::new(write)))), "cannot save: cannot write: disk full");
    }
}
