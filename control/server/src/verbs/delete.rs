//! Deletes an object: at once, after a grace period, or once its finalizers are gone.

use api::change::Propagation;
use api::custom_definition;
use api::kind::Deletion;
use api::meta::{Resource, Timestamp, Uid};
use api::record::{Body, Record};
use api::status::Status;
use api::view::View;
use serde_json::{Value, json};
use store::{Precondition, Write};

use crate::admit::{AdmissionResult, Review};
use crate::core::{Core, Object, PendingObject, RETRIES_MAX, WriteRequest, set_revision};
use crate::options::DeleteOptions;
use crate::selection::Selection;
use crate::verbs::modify::{finalizers, is_deletable};
use crate::{admit, conversion, errors, request_notes, system_fields};
use api::operation::Operation;

/// Finalizer that keeps an owner until its dependents are gone.
const FOREGROUND: &str = "foregroundDeletion";
/// Finalizer that keeps an owner until its dependents no longer refer to it.
const ORPHAN: &str = "orphan";
/// Maximum length in bytes of a stored object that is not being deleted. The rest is for the timestamp, finalizers and
/// conditions that a deletion adds.
const UNMARKED_LENGTH_MAX: usize = Body::LENGTH_MAX - 4096;

/// The result of a deletion.
#[derive(Clone, Debug)]
pub(crate) enum Deleted {
    /// The object is deleted; its last state and UID.
    Gone(Object, Uid),
    /// The object is marked for deletion, but still exists.
    Marked(Object),
}

/// An object to delete, and the update of the disruption budget that its eviction uses.
pub(super) struct MarkedObject {
    /// The object, to be marked for deletion.
    pub(super) object: Value,
    /// Written in the same transaction; also its precondition.
    pub(super) budget_write: Option<(Precondition, Write)>,
}

/// Whether a deletion passes admission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeletionReview {
    /// It passes admission as a deletion.
    Needed,
    /// It is the effect of a request that has passed admission as something else.
    Done,
}

impl Core {
    /// Deletes an object, or marks it for deletion.
    ///
    /// # Errors
    /// 404; 409 if a precondition fails; 403 for a protected namespace.
    pub(crate) async fn delete(&self, request: &WriteRequest<'_>, options: &DeleteOptions) -> Result<Deleted, Status> {
        let mark = |_: &View, old: &Value| Ok(MarkedObject { object: old.clone(), budget_write: None });
        self.delete_marked(request, options, DeletionReview::Needed, mark).await
    }

    /// Deletes a listed object as [`Core::delete`], unless it was replaced or has left the selection since.
    ///
    /// # Errors
    /// As [`Core::delete`]; 404 also for an object that is kept.
    pub(crate) async fn delete_if_selected(
        &self,
        request: &WriteRequest<'_>,
        options: &DeleteOptions,
        selection: &Selection,
        listed: &Record,
    ) -> Result<Deleted, Status> {
        let mark = |view: &View, old: &Value| {
            let is_selected = match view.get(&listed.key).filter(|current| current.header.uid == listed.header.uid) {
                None => false,
                Some(current) if selection.filters_after_conversion() => {
                    selection.matches(conversion::with_object(request.kind, current, old)?.as_ref())
                }
                Some(current) => selection.matches(current),
            };
            if !is_selected {
                return Err(request.not_found());
            }
            Ok(MarkedObject { object: old.clone(), budget_write: None })
        };
        self.delete_marked(request, options, DeletionReview::Needed, mark).await
    }

    /// Deletes an object as [`Core::delete`], after a change by `mark`, whose write is part of the same transaction.
    /// `mark` is called again if an object has changed in the meantime.
    ///
    /// # Errors
    /// As [`Core::delete`], and those of `mark`.
    pub(super) async fn delete_marked(
        &self,
        request: &WriteRequest<'_>,
        options: &DeleteOptions,
        needed: DeletionReview,
        mark: impl Fn(&View, &Value) -> Result<MarkedObject, Status> + Send + Sync,
    ) -> Result<Deleted, Status> {
        let key = request.key(request.name)?;
        for _ in 0..RETRIES_MAX {
            let view = self.store.view();
            let record = view.get(&key).cloned().ok_or_else(|| request.not_found())?;
            check_preconditions(request, &record, options)?;
            let old = self.decode_for(request.kind, &record).await?;

            let marked = mark(&view, &old)?;
            let next_state = mark_deleted(request, marked.object, options, self.seam.now());
            let can_be_removed = is_deletable(&next_state);
            if next_state == old && !can_be_removed {
                return Ok(Deleted::Marked(Object::Stored(record)));
            }

            let admission = match needed {
                DeletionReview::Needed => self.admit_deletion(request, options, &view, &old).await?,
                DeletionReview::Done => AdmissionResult::default(),
            };

            let uid = record.header.uid.clone();
            let takes_no_time = !request.kind.flags.graceful && old["metadata"].get("deletionTimestamp").is_none();
            // The last state does not mention a deletion that takes no time.
            let last_state = |old, next_state| if takes_no_time { old } else { next_state };
            if options.dry_run {
                return Ok(if can_be_removed {
                    Deleted::Gone(Object::Unstored(last_state(old, next_state)), uid)
                } else {
                    Deleted::Marked(Object::Unstored(next_state))
                });
            }

            // One transaction, so that a disruption budget or an address never disagrees with the object.
            let write = if can_be_removed {
                Write::Delete { key: key.clone() }
            } else {
                self.encode_for_store(request.kind, &key, &next_state).await?
            };
            let mut preconditions = vec![Precondition::At(key.clone(), record.revision)];
            preconditions.extend(admission.preconditions);
            let mut writes = vec![write];
            writes.extend(admission.writes);
            if let Some((precondition, write)) = marked.budget_write {
                preconditions.push(precondition);
                writes.push(write);
            }
            if can_be_removed {
                writes.extend(admit::cleanup_writes(&view, request.kind, &old)?);
            }
            let pending = if can_be_removed {
                PendingObject::Removed(last_state(old, next_state))
            } else {
                drop(old);
                PendingObject::stored(request.kind, next_state)
            };

            let Ok(applied) = self.propose(request.epoch, preconditions, writes).await? else { continue };
            let PendingObject::Removed(mut last) = pending else {
                return Ok(Deleted::Marked(pending.complete(applied)?));
            };
            set_revision(&mut last, applied.revision);
            return Ok(Deleted::Gone(Object::Unstored(last), uid));
        }
        Err(Status::modified(&request.kind.resource(), request.name))
    }

    async fn admit_deletion(
        &self,
        request: &WriteRequest<'_>,
        options: &DeleteOptions,
        view: &View,
        old: &Value,
    ) -> Result<AdmissionResult, Status> {
        let review = Review {
            operation: Operation::Delete,
            old: Some(old),
            delete_options: Some(options),
            ..Review::of_create(self, request, view)
        };
        let mut admission = admit::admit(&review, &mut Value::Null).await?;
        request_notes::warn(std::mem::take(&mut admission.warnings));
        Ok(admission)
    }
}

/// Refuses a write that makes an object too long to be marked for deletion.
pub(super) fn check_room_for_deletion(write: &Write, length_before: usize) -> Result<(), Status> {
    match write {
        Write::Put { header, body, .. }
            if body.len() > UNMARKED_LENGTH_MAX.max(length_before) && header.deletion.is_none() =>
        {
            Err(errors::too_large(UNMARKED_LENGTH_MAX))
        }
        _ => Ok(()),
    }
}

fn check_preconditions(request: &WriteRequest<'_>, record: &Record, options: &DeleteOptions) -> Result<(), Status> {
    let conflict = |field: &str, expected: &str, actual: &str, reason: &str| {
        let why = format!(
            "the {field} in the precondition ({expected}) does not match the {field} in record ({actual}). \
             The object might have been {reason}"
        );
        // Kubernetes names the kind instead of the resource here.
        Err(Status::conflict(&Resource::new(&request.kind.group, &request.kind.kind), request.name, &why))
    };

    if let Some(uid) = &options.uid
        && *uid != record.header.uid
    {
        return conflict("UID", uid.as_str(), record.header.uid.as_str(), "deleted and then recreated");
    }

    let actual = record.revision.to_string();
    match &options.revision {
        Some(revision) if *revision != actual => conflict("ResourceVersion", revision, &actual, "modified"),
        _ => Ok(()),
    }
}

/// Marks the object for deletion; [`is_deletable`] tells whether it can be removed at once.
fn mark_deleted(request: &WriteRequest<'_>, mut next: Value, options: &DeleteOptions, now: Timestamp) -> Value {
    let old = &next;
    let meta = &old["metadata"];
    let generation =
        meta["generation"].as_i64().filter(|number| *number > 0 && meta.get("deletionTimestamp").is_none());
    let old_grace = meta["deletionGracePeriodSeconds"].as_i64().unwrap_or_default();

    let end = if meta.get("deletionTimestamp").is_none() {
        let grace = match request.kind.strategy.deletion(old, options.grace) {
            Deletion::Now => 0,
            Deletion::Graceful(seconds) => i64::from(seconds),
        };
        Some((now.as_second().saturating_add(grace), grace))
    } else if old_grace == 0 {
        None
    } else {
        // During a grace period, another deletion may only shorten it.
        let Some(grace) = options.grace.map(i64::from).filter(|grace| *grace < old_grace) else { return next };
        Some((requested_at(old, old_grace).saturating_add(grace), grace))
    };

    let propagation = propagation(request, options, old);
    set_propagation_finalizers(&mut next, propagation);
    if let Some((end, grace)) = end {
        let end = Timestamp::from_second(end).unwrap_or(now);
        next["metadata"]["deletionTimestamp"] = api::time::format(end).into();
        next["metadata"]["deletionGracePeriodSeconds"] = grace.into();
        if let Some(generation) = generation {
            next["metadata"]["generation"] = (generation + 1).into();
        }
    }

    let resource = request.kind.resource();
    if (&*resource.group, &*resource.plural) == (custom_definition::GROUP, custom_definition::PLURAL) {
        custom_definition::mark_deleted(&mut next, now);
    }
    if request.kind.plural.as_ref() == "namespaces" {
        next["status"]["phase"] = "Terminating".into();
        if let Some(meta) = system_fields::metadata(&mut next) {
            meta.remove("deletionGracePeriodSeconds");
        }
    }
    next
}

/// The treatment of dependents. Events have none.
fn propagation(request: &WriteRequest<'_>, options: &DeleteOptions, old: &Value) -> Option<Propagation> {
    if &*request.kind.plural == "events" {
        return Some(Propagation::Background);
    }
    options.propagation.or_else(|| default_propagation(request, old))
}

/// The default treatment of dependents: existing finalizers take precedence over the kind.
fn default_propagation(request: &WriteRequest<'_>, old: &Value) -> Option<Propagation> {
    let has_policy = finalizers(old).iter().any(|finalizer| finalizer == FOREGROUND || finalizer == ORPHAN);
    (!has_policy && request.kind.flags.orphans_dependents).then_some(Propagation::Orphan)
}

/// The time at which a deletion with this grace period was requested, in seconds since 1970.
fn requested_at(old: &Value, grace: i64) -> i64 {
    api::time::at(old, "/metadata/deletionTimestamp").map_or(0, |end| end.as_second() - grace)
}

/// Sets the finalizers of a propagation policy; `None` leaves them unchanged.
fn set_propagation_finalizers(object: &mut Value, propagation: Option<Propagation>) {
    let Some(propagation) = propagation else { return };
    let mut finalizers = object["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
    finalizers.retain(|finalizer| finalizer != FOREGROUND && finalizer != ORPHAN);
    match propagation {
        Propagation::Background => {}
        Propagation::Foreground => finalizers.push(FOREGROUND.into()),
        Propagation::Orphan => finalizers.push(ORPHAN.into()),
    }
    let Some(meta) = system_fields::metadata(object) else { return };
    if finalizers.is_empty() {
        meta.remove("finalizers");
    } else {
        meta.insert("finalizers".into(), json!(finalizers));
    }
}
