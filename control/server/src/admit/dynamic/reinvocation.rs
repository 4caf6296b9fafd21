//! The second round of webhooks or policies that change objects, after a link has done so.

use std::collections::BTreeSet;

use serde_json::Value;

/// The rounds of all webhooks, or of all policies, for one request.
#[derive(Debug, Default)]
pub(super) struct Reinvocation {
    is_second_round: bool,
    must_start_again: bool,
    /// Links that have run and want to see later changes.
    interested: BTreeSet<String>,
    /// Links that run in the second round.
    repeated: BTreeSet<String>,
    /// The object after the last link of the first round, if a link is interested in later changes.
    last_output: Value,
}

impl Reinvocation {
    /// Ends the first round. Returns whether a link has changed the object, so that a second one is needed.
    pub(super) fn end_round(&mut self) -> bool {
        self.is_second_round = true;
        self.must_start_again
    }

    /// Number of the round, from 0.
    pub(super) fn round(&self) -> usize {
        usize::from(self.is_second_round)
    }

    /// Called before the links of a round: if others have changed the object since the last one, all interested links
    /// run again.
    pub(super) fn start(&mut self, object: &Value) {
        if self.is_second_round && self.last_output != *object {
            self.repeated.append(&mut self.interested);
        }
    }

    /// Called after the links of a round.
    pub(super) fn end(&mut self, object: &Value) {
        if !self.is_second_round && !self.interested.is_empty() {
            self.last_output = object.clone();
        }
    }

    /// Whether a link runs in this round. In the second one, only links run that have seen an older object.
    pub(super) fn must_run(&self, link: &str) -> bool {
        !self.is_second_round || self.repeated.contains(link)
    }

    /// Records that a link has run.
    pub(super) fn record(&mut self, link: &str, has_changed_object: bool, sees_later_changes: bool) {
        if has_changed_object {
            self.repeated.append(&mut self.interested);
            self.must_start_again = true;
        }
        if sees_later_changes {
            self.interested.insert(link.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_webhook_is_repeated_only_after_a_later_change() {
        let mut rounds = Reinvocation::default();
        rounds.start(&json!(0));
        rounds.record("first", true, true);
        rounds.record("second", true, false);
        rounds.record("third", false, true);
        rounds.end(&json!(1));
        assert!(rounds.end_round());
        rounds.start(&json!(1));
        assert_eq!(["first", "second", "third"].map(|name| rounds.must_run(name)), [true, false, false]);
    }

    #[test]
    fn webhooks_see_what_built_in_rules_change_between_the_rounds() {
        let mut rounds = Reinvocation::default();
        rounds.record("only", true, true);
        rounds.end(&json!(1));
        assert!(rounds.end_round());
        assert!(!rounds.must_run("only"));
        rounds.start(&json!(2));
        assert!(rounds.must_run("only"));
    }
}
