//! `resourceVersion` and `resourceVersionMatch` of lists and watches.

use std::time::Duration;

use api::field_error::FieldError;
use api::meta::{Resource, Revision};
use api::status::{Cause, Details, Status};
use api::view::View;

use crate::core::Core;
use crate::query::Query;

/// Longest wait of a read for a revision that this member has not applied yet; as kube-apiserver.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The state that a read may return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VersionConstraint {
    /// The newest acknowledged state.
    Newest,
    /// Any state, such as this member's current one.
    Any,
    /// This revision or a later one.
    NotOlderThan(Revision),
    /// Exactly this revision.
    Exact(Revision),
}

/// Reads the constraint of a list.
///
/// # Errors
/// 422 with all conflicts between parameters, in the order of kube-apiserver.
pub(crate) fn list_constraint(query: &Query) -> Result<VersionConstraint, Status> {
    let field = "resourceVersionMatch";
    let text = query.get("resourceVersion");
    let version_match = query.get(field);
    let mut errors = Vec::new();
    if let Some(version_match) = version_match {
        if text.is_none() {
            errors.push(forbidden(field, "resourceVersionMatch is forbidden unless resourceVersion is provided"));
        }
        if query.get("continue").is_some() {
            errors.push(forbidden(field, "resourceVersionMatch is forbidden when continue is provided"));
        }
        if !matches!(version_match, "Exact" | "NotOlderThan") {
            errors.push(FieldError::not_supported(field, version_match, &["Exact", "NotOlderThan", ""]));
        }
        if (version_match, text) == ("Exact", Some("0")) {
            let why = "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"";
            errors.push(forbidden(field, why));
        }
    }
    if query.has("sendInitialEvents") {
        errors.push(forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list"));
    }
    if !errors.is_empty() {
        return Err(invalid(&errors));
    }
    let is_limited = page_limit(query)?.is_some();
    let invalid_revision =
        |status: Status| Status::bad_request(format!("invalid resource version: {}", status.message));
    Ok(match parse(text).map_err(invalid_revision)? {
        None => VersionConstraint::Newest,
        Some(Revision::ZERO) => VersionConstraint::Any,
        // Without `resourceVersionMatch`, the first page of a limited list has exactly this revision; as
        // kube-apiserver.
        Some(revision) if version_match == Some("Exact") || (version_match.is_none() && is_limited) => {
            VersionConstraint::Exact(revision)
        }
        Some(revision) => VersionConstraint::NotOlderThan(revision),
    })
}

/// Page size of a list; `None` for all objects. The limit is ignored for `resourceVersion=0`, as by kube-apiserver.
pub(crate) fn page_limit(query: &Query) -> Result<Option<usize>, Status> {
    let allows_any_state = query.get("resourceVersion") == Some("0") && query.get("continue").is_none();
    let limit = query.number("limit")?.filter(|limit| *limit > 0 && !allows_any_state);
    Ok(limit.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX)))
}

/// The error for a parameter that another one excludes.
pub(crate) fn forbidden(field: &str, why: &str) -> FieldError {
    FieldError::forbidden(field, why)
}

/// 422 for `ListOptions`.
pub(crate) fn invalid(errors: &[FieldError]) -> Status {
    Status::invalid("meta.k8s.io", "ListOptions", "", errors)
}

/// Parses `resourceVersion`.
pub(crate) fn parse(text: Option<&str>) -> Result<Option<Revision>, Status> {
    let Some(text) = text else { return Ok(None) };
    let invalid = |mut status: Status| {
        status.message.insert_str(0, &format!("resourceVersion: Invalid value: \"{text}\": "));
        status
    };
    parse_number(text).map(Some).map_err(invalid)
}

/// Parses the revision in an object or a parameter. Kubernetes returns 500 for anything but a number.
pub(crate) fn parse_number(text: &str) -> Result<Revision, Status> {
    let invalid = |_| Status::new(500, "", format!("strconv.ParseUint: parsing {text:?}: invalid syntax"));
    text.parse().map(Revision).map_err(invalid)
}

impl Core {
    /// Returns a view that is as new as the constraint demands, and waits for it if necessary.
    pub(crate) async fn view_for(&self, constraint: VersionConstraint) -> Result<View, Status> {
        match constraint {
            VersionConstraint::Any => Ok(self.store.view()),
            VersionConstraint::Newest => {
                let barrier = self.store.read_barrier().await;
                barrier.map_err(|error| Status::unavailable(error.to_string(), 1))?;
                Ok(self.store.view())
            }
            VersionConstraint::NotOlderThan(revision) | VersionConstraint::Exact(revision) => {
                self.wait_for_revision(revision).await?;
                Ok(self.store.view())
            }
        }
    }

    /// Returns a view in which the objects of a resource meet the constraint, also an exact one, which only lists can have.
    pub(crate) async fn view_for_list(
        &self,
        resource: &Resource,
        constraint: VersionConstraint,
    ) -> Result<View, Status> {
        let view = self.view_for(constraint).await?;
        match constraint {
            VersionConstraint::Exact(revision) => self.store.view_at(resource, revision).await.ok_or_else(gone),
            _ => Ok(view),
        }
    }

    /// Waits up to [`WAIT_MAX`] until this member has applied a revision.
    pub(crate) async fn wait_for_revision(&self, revision: Revision) -> Result<(), Status> {
        let mut newest = self.store.subscribe();
        let reached = self.seam.timeout(WAIT_MAX, newest.wait_for(|newest| *newest >= revision)).await;
        if matches!(reached, Ok(Ok(_))) {
            return Ok(());
        }
        let current = self.store.view().revision();
        let message = format!("Timeout: Too large resource version: {revision}, current: {current}");
        let mut status = Status::new(504, "Timeout", message);
        let cause = Cause {
            reason: "ResourceVersionTooLarge".into(),
            message: "Too large resource version".into(),
            field: String::new(),
        };
        status.details = Some(Box::new(Details { causes: vec![cause], retry_after_seconds: 1, ..Details::default() }));
        Err(status)
    }
}

/// 410: the revision is no longer in the history.
fn gone() -> Status {
    Status::new(410, "Expired", "The resourceVersion for the provided list is too old.")
}

/// 410: events after the revision are no longer in the history.
pub(crate) fn expired(requested: Revision, oldest: Revision) -> Status {
    Status::new(410, "Expired", format!("too old resource version: {requested} ({oldest})"))
}
