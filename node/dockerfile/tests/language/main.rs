//! Tests of the Dockerfile language, through the interface that the builder uses.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests assert")]

mod syntax;
mod variables;
mod stages;
mod config;
mod run;
mod copy;
mod checks;
mod limits;
mod patterns;
mod values;
mod properties;

use dockerfile::plan::{Action, Copy, ImageConfigs, Options, Plan, Planning, Run, Step};
use dockerfile::{Dockerfile, Error};
use serde_json::{Value, json};

/// A build on an `amd64` machine.
fn options() -> Options {
    let platform = || "linux/amd64".parse().unwrap();
    Options { build_platform: platform(), target_platform: platform(), ..Options::default() }
}

fn with_arguments(arguments: &[(&str, &str)]) -> Options {
    Options { arguments: pairs(arguments).into_iter().collect(), ..options() }
}

fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Plans a build in which the image `base` has the given config, and all other images have an empty one.
fn try_plan(text: impl AsRef<[u8]>, options: &Options, base: &Value) -> Result<Plan, Error> {
    let file = Dockerfile::parse(text.as_ref())?;
    let mut images = ImageConfigs::new();
    loop {
        match file.plan(options, &images)? {
            Planning::Ready(plan) => return Ok(plan),
            Planning::NeedsImages(requests) => {
                for (request, _) in requests {
                    let config = base.as_object().filter(|_| request.reference == "base").cloned().unwrap_or_default();
                    assert_eq!(images.insert(request, config), None);
                }
            }
        }
    }
}

fn plan_with(text: impl AsRef<[u8]>, options: &Options) -> Plan {
    try_plan(text, options, &json!({})).unwrap()
}

fn plan(text: impl AsRef<[u8]>) -> Plan {
    plan_with(text, &options())
}

/// Plans one stage. The instructions start on line 2.
fn stage(instructions: &str) -> Plan {
    plan(format!("FROM base\n{instructions}"))
}

fn error(text: impl AsRef<[u8]>) -> Error {
    try_plan(text, &options(), &json!({})).unwrap_err()
}

/// Asserts that each instruction is refused, on its line and with a message that contains a text.
fn assert_refused(cases: &[(&str, &str)]) {
    for (instruction, expected) in cases {
        let error = error(format!("FROM base\n{instruction}"));
        assert!(error.to_string().contains(expected), "{instruction}: {error}");
        assert_eq!(error.lines().unwrap().first, 2, "{instruction}");
    }
}

fn steps(plan: &Plan) -> &[Step] {
    &plan.stages.last().unwrap().steps
}

fn history(plan: &Plan) -> Vec<&str> {
    steps(plan).iter().map(|step| step.created_by.as_str()).collect()
}

fn document(plan: &Plan) -> Value {
    plan.stages.last().unwrap().document.clone().into()
}

fn last_run(plan: &Plan) -> Run {
    let Action::Run(run) = &steps(plan).last().unwrap().action else { panic!("the last step is not RUN") };
    run.clone()
}

fn last_copy(plan: &Plan) -> Copy {
    let Action::Copy(copy) = &steps(plan).last().unwrap().action else { panic!("the last step is not COPY") };
    copy.clone()
}

/// Returns a variable of the last `RUN`.
fn variable(plan: &Plan, name: &str) -> Option<String> {
    last_run(plan).environment.into_iter().find(|(candidate, _)| candidate == name).map(|(_, value)| value)
}
