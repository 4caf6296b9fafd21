//! CronJob: creates Jobs on a schedule.

use api::cron_schedule::{self, CronSchedule};
use api::field::{Errors, Field};
use api::field_error::FieldError;
use api::kind::{Column, Kind, Strategy, Subresource};
use api::meta::Timestamp;
use api::{json, name, time};
use serde_json::{Value, json};

use super::job_spec;
use crate::kinds::{AGE, NAME, base, cells, column, names, wide};
use crate::pod_spec;

const COLUMNS: &[Column] = &[
    NAME,
    column("Schedule", "string", "Cron expression."),
    column("Timezone", "string", "Time zone of the schedule."),
    column("Suspend", "boolean", "Whether the schedule is suspended."),
    column("Active", "integer", "Number of running jobs."),
    column("Last Schedule", "string", "Time since the last job was created."),
    AGE,
    wide("Containers", "string", "Names of the template's containers."),
    wide("Images", "string", "Images of the template's containers."),
    wide("Selector", "string", "Labels of its pods."),
];

/// Maximum length of a name: that of a Job is longer by a dash and ten digits.
const NAME_MAX: usize = name::LABEL_MAX - 11;

pub(in crate::kinds) fn kind() -> Kind {
    Kind {
        short_names: names(&["cj"]),
        categories: names(&["all"]),
        subresources: &[Subresource::Status],
        columns: COLUMNS.into(),
        schema: "io.k8s.api.batch.v1.CronJob",
        ..base("batch", "CronJob", "cronjobs", CronJob)
    }
}

#[derive(Debug)]
struct CronJob;

impl Strategy for CronJob {
    fn set_defaults(&self, object: &mut Value) {
        let Some(spec) = json::value_entry(object, "spec") else { return };
        json::set_default(spec, "concurrencyPolicy", "Allow");
        json::set_default(spec, "suspend", false);
        json::set_default(spec, "successfulJobsHistoryLimit", 3);
        json::set_default(spec, "failedJobsHistoryLimit", 1);
        if let Some(template) = json::value_entry(spec, "jobTemplate") {
            json::object_entry(template, "metadata");
            if let Some(job) = json::value_entry(template, "spec") {
                job_spec::default_parts(job);
            }
        }
    }

    fn prepare_create(&self, object: &mut Value) {
        json::set(object, "status", json!({}));
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let spec = Field::root(object).at("spec");
        let schedule = spec.at("schedule");
        let mut errors: Errors = schedule.must_be_set().into_iter().collect();
        if errors.is_empty() {
            errors
                .extend(CronSchedule::parse(schedule.text()).err().map(|detail| schedule.invalid(detail.to_string())));
        }
        errors.extend(spec.at("startingDeadlineSeconds").not_negative());
        errors.extend(spec.at("concurrencyPolicy").must_be_one_of(&["Allow", "Forbid", "Replace"]));
        let job = spec.at("jobTemplate").at("spec");
        errors.extend(job_spec::validate(&job));
        let selector = job.at("selector");
        let manual = job.at("manualSelector");
        if selector.is_set() {
            errors.push(selector.invalid("`selector` will be auto-generated"));
        }
        if manual.is_true() {
            errors.push(FieldError::not_supported_value(manual.path(), manual.value, &["nil", "false"]));
        }
        errors.extend(spec.none_negative(&["successfulJobsHistoryLimit", "failedJobsHistoryLimit"]));
        errors
    }

    fn validate_create(&self, object: &Value) -> Vec<FieldError> {
        let root = Field::root(object);
        let mut errors = validate_time_zone(&root.at("spec"), false);
        let name = root.at("metadata").at("name");
        if name.text().len() > NAME_MAX {
            errors.push(name.invalid(format!("must be no more than {NAME_MAX} bytes")));
        }
        errors
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Vec<FieldError> {
        let had_time_zone = json::text(old, "/spec/schedule").contains("TZ");
        let spec = Field::root(object).at("spec");
        let same = spec.at("timeZone").value == &old["spec"]["timeZone"];
        let mut errors = validate_time_zone(&spec, had_time_zone);
        errors.retain(|error| !same || error.path != spec.at("timeZone").path());
        errors
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        let mut warnings = pod_spec::name_warnings(object, pod_spec::POD_NAMES);
        warnings.extend(template_warnings(object));
        warnings
    }

    fn update_warnings(&self, object: &Value, old: &Value) -> Vec<String> {
        if pod_spec::has_same_generation(object, old) { Vec::new() } else { template_warnings(object) }
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let last = time::at(object, "/status/lastScheduleTime");
        let suspended = match object["spec"]["suspend"].as_bool() {
            Some(true) => "True",
            Some(false) => "False",
            None => cells::UNSET,
        };
        let job = object.pointer("/spec/jobTemplate").unwrap_or(&Value::Null);
        let [containers, images, selector] = cells::template_cells(job);
        vec![
            cells::name(object),
            json::text(object, "/spec/schedule").into(),
            cells::or_placeholder(json::text(object, "/spec/timeZone"), cells::NONE).into(),
            suspended.into(),
            json::items(object, "/status/active").len().into(),
            last.map_or_else(|| cells::NONE.to_owned(), |last| time::age(Some(last), now)).into(),
            cells::age(object, now),
            containers,
            images,
            selector,
        ]
    }
}

fn template_warnings(object: &Value) -> Vec<String> {
    job_spec::warnings(&Field::root(object).at("spec").at("jobTemplate").at("spec"))
}

/// Validates the time zone. It may be part of the schedule only if it already was there.
fn validate_time_zone(spec: &Field<'_>, was_in_schedule: bool) -> Errors {
    let schedule = spec.at("schedule");
    let zone = spec.at("timeZone");
    let mut errors = Errors::new();
    if schedule.text().contains("TZ") {
        match (was_in_schedule, zone.is_set()) {
            (true, true) => {
                errors.push(schedule.invalid("cannot use both timeZone field and TZ or CRON_TZ in schedule"));
            }
            (true, false) => {}
            (false, _) => {
                errors.push(schedule.invalid("cannot use TZ or CRON_TZ in schedule, use timeZone field instead"));
            }
        }
    }
    if !zone.is_set() {
        return errors;
    }
    let name = zone.text();
    if name.is_empty() {
        errors.push(zone.invalid("timeZone must be nil or non-empty string"));
        return errors;
    }
    if name.eq_ignore_ascii_case("Local") {
        let detail = "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones";
        errors.push(zone.invalid(detail));
    }
    if name != "Local" && !cron_schedule::is_time_zone(name) {
        errors.push(zone.invalid(format!("unknown time zone {name}")));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::tests::{check, error_lines, with_defaults, with_fields};
    use expect_test::expect;

    fn valid_object() -> Value {
        let pod = json!({"restartPolicy": "OnFailure", "containers": [{"name": "c", "image": "i:1"}]});
        json!({"metadata": {"name": "c", "namespace": "default", "creationTimestamp": "1970-01-01T00:00:00Z"},
            "spec": {"schedule": "*/5 * * * *", "jobTemplate": {"spec": {"template": {"spec": pod}}}}})
    }

    #[test]
    fn a_cron_job_gets_defaults() {
        let mut object = with_defaults(&CronJob, valid_object());
        assert_eq!(error_lines(&CronJob.validate(&object)), "");
        let job = object["spec"]["jobTemplate"].take();
        assert_eq!((&job["metadata"], job["spec"].as_object().unwrap().len()), (&json!({}), 1));
        let spec = json!({"schedule": "*/5 * * * *", "concurrencyPolicy": "Allow", "suspend": false,
            "successfulJobsHistoryLimit": 3, "failedJobsHistoryLimit": 1, "jobTemplate": null});
        assert_eq!(object["spec"], spec);
    }

    #[test]
    fn invalid_fields_are_reported() {
        check(
            &CronJob,
            &json!({"metadata": {"name": "x".repeat(53)}}),
            &expect![[r#"
            spec.schedule: Required value
            spec.jobTemplate.spec.template.spec.containers: Required value
            spec.jobTemplate.spec.template.spec.restartPolicy: Required value: valid values: "OnFailure", "Never"
            metadata.name: Invalid value: "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx": must be no more than 52 bytes"#]],
        );
        let bad = json!({"schedule": "TZ=UTC 61 * * * *", "timeZone": "Mars/North", "startingDeadlineSeconds": -1,
            "concurrencyPolicy": "Queue", "failedJobsHistoryLimit": -1,
            "jobTemplate": {"spec": {"selector": {}, "manualSelector": true, "template": {"spec": {}}}}});
        check(
            &CronJob,
            &with_fields(valid_object(), "spec", &bad),
            &expect![[r#"
            spec.schedule: Invalid value: "TZ=UTC 61 * * * *": end of range (61) above maximum (59): 61
            spec.startingDeadlineSeconds: Invalid value: -1: must be greater than or equal to 0
            spec.concurrencyPolicy: Unsupported value: "Queue": supported values: "Allow", "Forbid", "Replace"
            spec.jobTemplate.spec.template.spec.containers: Required value
            spec.jobTemplate.spec.template.spec.restartPolicy: Required value: valid values: "OnFailure", "Never"
            spec.jobTemplate.spec.selector: Invalid value: {}: `selector` will be auto-generated
            spec.jobTemplate.spec.manualSelector: Unsupported value: true: supported values: "nil", "false"
            spec.failedJobsHistoryLimit: Invalid value: -1: must be greater than or equal to 0
            spec.schedule: Invalid value: "TZ=UTC 61 * * * *": cannot use TZ or CRON_TZ in schedule, use timeZone field instead
            spec.timeZone: Invalid value: "Mars/North": unknown time zone Mars/North"#]],
        );
        for (zone, expected) in [
            ("", expect![[r#"spec.timeZone: Invalid value: "": timeZone must be nil or non-empty string"#]]),
            (
                "Local",
                expect![[
                    r#"spec.timeZone: Invalid value: "Local": timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones"#
                ]],
            ),
            (
                "europe/berlin",
                expect![[r#"spec.timeZone: Invalid value: "europe/berlin": unknown time zone europe/berlin"#]],
            ),
            ("Europe/Berlin", expect![[r#""#]]),
        ] {
            check(&CronJob, &with_fields(valid_object(), "spec", &json!({"timeZone": zone})), &expected);
        }
    }

    #[test]
    fn an_existing_time_zone_in_the_schedule_is_tolerated() {
        let with_time_zone = |fields: &Value| {
            with_fields(with_fields(valid_object(), "spec", &json!({"schedule": "TZ=UTC 0 0 * * *"})), "spec", fields)
        };
        assert_eq!(
            CronJob.validate_update(&with_time_zone(&json!({"suspend": true})), &with_time_zone(&json!({}))),
            []
        );
        expect![[r#"spec.schedule: Invalid value: "TZ=UTC 0 0 * * *": cannot use both timeZone field and TZ or CRON_TZ in schedule"#]]
            .assert_eq(&error_lines(&CronJob.validate_update(&with_time_zone(&json!({"timeZone": "UTC"})), &with_time_zone(&json!({})))));
    }

    #[test]
    fn a_row_shows_the_last_schedule() {
        let status = json!({"lastScheduleTime": "1970-01-01T00:01:00Z", "active": [{}, {}]});
        let object = with_fields(with_defaults(&CronJob, valid_object()), "status", &status);
        let row = Value::from(CronJob.cells(&object, Timestamp::from_second(70).unwrap()));
        let expected = json!(["c", "*/5 * * * *", "<none>", "False", 2, "10s", "70s", "c", "i:1", "<none>"]);
        assert_eq!(row, expected);
    }
}
