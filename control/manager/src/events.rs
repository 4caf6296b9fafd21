//! Events about the results of decisions, and their limits.

use std::collections::HashMap;

use api::change::Change;
use api::meta::{Timestamp, Uid};
use api::status::{ErrorClass, Status};
use api::verbs::AppliedChange;

/// Events of a controller about one object that are written at once. One that has much to report, such as the ReplicaSet of
/// thousands of pods, would fill the store otherwise (client-go's recorder has the same limit).
const BURST: i64 = 25;
/// Time until a further one may be written, in seconds.
const REFILL_SECONDS: i64 = 300;
/// Most objects whose events are counted. Beyond it, those are forgotten that have their full burst again.
const OBJECTS_MAX: usize = 4096;

/// Counts the events of controllers about each object.
#[derive(Debug, Default)]
pub(crate) struct EventLimits {
    /// Times at which the full burst is available again, in seconds since 1970.
    full_at: HashMap<(&'static str, Uid, bool), i64>,
}

impl EventLimits {
    /// Whether a controller may write one more event about an object. Warnings are counted separately, so that normal
    /// events cannot hide them.
    pub(crate) fn allow(&mut self, controller: &'static str, about: &Uid, is_warning: bool, now: Timestamp) -> bool {
        let now = now.as_second();
        if self.full_at.len() >= OBJECTS_MAX {
            self.full_at.retain(|_, full_at| *full_at > now);
        }
        let full_at = self.full_at.entry((controller, about.clone(), is_warning)).or_insert(now);
        let next = (*full_at).max(now) + REFILL_SECONDS;
        let is_allowed = next <= now + BURST * REFILL_SECONDS;
        if is_allowed {
            *full_at = next;
        }
        is_allowed
    }
}

/// The event about the result of a change, if there is one.
pub(crate) fn to_event(template: controllers::EventTemplate, result: &Result<AppliedChange, Status>) -> Option<Change> {
    let (warning, reason, message) = match result {
        Ok(_) => {
            let (reason, message) = template.on_success?;
            (template.warning, reason, message)
        }
        // Conflicts are normal, and retried at once.
        Err(status) if status.class() == ErrorClass::Conflict => return None,
        Err(status) => {
            let (reason, attempt) = template.on_failure?;
            (true, reason, format!("{attempt}: {status}"))
        }
    };
    Some(Change::Event { about: template.about, uid: template.uid, warning, reason, message })
}

#[cfg(test)]
mod tests {
    use api::meta::{Key, Resource, Revision};

    use super::*;

    fn describe(
        on_failure: Option<(&'static str, &'static str)>,
        result: &Result<AppliedChange, Status>,
    ) -> Option<String> {
        let about = Key::new(&Resource::new("apps", "replicasets"), "default", "web").unwrap();
        let template = controllers::EventTemplate {
            about,
            uid: Uid::new("u"),
            on_success: Some(("Made", "Made it".into())),
            warning: false,
            on_failure: on_failure.map(|(reason, attempt)| (reason, attempt.into())),
        };
        match to_event(template, result)? {
            Change::Event { warning, reason, message, .. } => Some(format!("{warning} {reason} {message}")),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn events_name_the_attempt_and_the_error() {
        let pods = Resource::new("", "pods");
        let rejection = || Err(Status::forbidden(&pods, "p", "quota"));
        let on_failure = Some(("FailedDelete", "Error deleting"));
        assert_eq!(
            describe(on_failure, &rejection()).as_deref(),
            Some("true FailedDelete Error deleting: pods \"p\" is forbidden: quota")
        );
        assert_eq!(describe(None, &rejection()), None);
        assert_eq!(describe(on_failure, &Err(Status::modified(&pods, "p"))), None);
        let applied = AppliedChange { key: Key::new(&pods, "default", "p").unwrap(), revision: Revision(1) };
        assert_eq!(describe(None, &Ok(applied)).as_deref(), Some("false Made Made it"));
    }

    #[test]
    fn one_object_gets_a_limited_number_of_events() {
        let at = |seconds: i64| Timestamp::from_second(seconds).unwrap();
        let mut limits = EventLimits::default();
        let mut count = |object: &str, now: i64| {
            (0..100).filter(|_| limits.allow("replicaset-controller", &Uid::new(object), false, at(now))).count()
        };
        assert_eq!([count("a", 1000), count("b", 1000), count("a", 1299), count("a", 1300)], [25, 25, 0, 1]);
        assert_eq!(count("a", 1_000_000), 25);
        assert!(limits.allow("replicaset-controller", &Uid::new("a"), true, at(1_000_000)), "a warning was dropped");
    }
}
