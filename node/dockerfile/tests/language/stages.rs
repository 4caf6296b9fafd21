//! Targets, references between stages, named contexts and `ONBUILD`.

use dockerfile::plan::{ImageRequest, Lines, Source};

use super::*;

fn image(reference: &str) -> Source {
    Source::Image(ImageRequest { reference: reference.to_owned(), platform: options().target_platform })
}

fn names(plan: &Plan) -> Vec<&str> {
    plan.stages.iter().map(|stage| stage.name.as_str()).collect()
}

#[test]
fn all_needed_images_are_requested_at_once() {
    let text = "FROM unused\nFROM --platform=arm64 a AS build\nRUN --mount=from=b,target=/b true\n\
                FROM scratch\nCOPY --from=b / /\nCOPY --from=c / /\nCOPY --from=build / /";
    let planning = Dockerfile::parse(text.as_bytes()).unwrap().plan(&options(), &ImageConfigs::new()).unwrap();
    let Planning::NeedsImages(requests) = planning else { panic!("no images were requested") };
    let requests: Vec<_> = requests
        .iter()
        .map(|(request, lines)| format!("{} {} {}", request.reference, request.platform, lines.first))
        .collect();
    assert_eq!(requests, ["a linux/arm64 2", "b linux/amd64 3", "c linux/amd64 6"]);
}

#[test]
fn only_the_stages_of_the_target_are_planned() {
    let text = "FROM base AS broken\nUSER ${A:?}\nFROM base AS Build\nFROM BUILD AS test\nFROM base\nCOPY --from=1 a b";
    let default = plan(text);
    assert_eq!(names(&default), ["build", "stage-3"]);
    assert_eq!(last_copy(&default).from, Source::Stage(0));

    let test = plan_with(text, &Options { target: Some("Test".into()), ..options() });
    assert_eq!(names(&test), ["build", "test"]);
    assert_eq!((&test.stages[1].base, test.stages[1].text.as_str()), (&Source::Stage(0), "FROM BUILD AS test"));

    let error = try_plan(text, &Options { target: Some("tests".into()), ..options() }, &json!({})).unwrap_err();
    assert_eq!(error.to_string(), "target stage \"tests\" could not be found (did you mean test?)");
}

#[test]
fn from_only_sees_earlier_stages() {
    let plan = plan("ARG KIND=node\nFROM node AS node\nFROM $KIND");
    assert_eq!([&plan.stages[0].base, &plan.stages[1].base], [&image("node"), &Source::Stage(0)]);
}

#[test]
fn invalid_references_are_explained() {
    assert_refused(&[
        ("COPY --from=0 a b", "circular dependency detected on stage: stage-0"),
        ("COPY --from=b a b\nFROM base AS b\nCOPY --from=0 a b", "circular dependency"),
        ("COPY --from=1 a b", "invalid stage index 1"),
        ("COPY --from=$A a b", "variable expansion is not supported for --from"),
        ("FROM $UNSET", "base name ($UNSET) should not be blank"),
        ("FROM --platform=nonsense base", "failed to parse platform nonsense"),
    ]);
    assert_eq!(
        error("FROM base AS a\nCOPY --from=b a b\nFROM base AS b\nFROM a").to_string(),
        "cannot copy from stage \"b\", it needs to be defined before current stage \"a\""
    );
}

#[test]
fn named_contexts_replace_stages_and_images() {
    let options = Options {
        file_contexts: ["assets".to_owned()].into(),
        image_contexts: pairs(&[("docker.io/library/alpine:latest", "mirror/alpine")]).into_iter().collect(),
        ..options()
    };
    let text = "FROM node AS assets\nRUN false\nFROM alpine\nCOPY --from=assets / /";
    let plan = plan_with(text, &options);
    assert_eq!(names(&plan), ["stage-1"]);
    assert_eq!(
        (&plan.stages[0].base, last_copy(&plan).from),
        (&image("mirror/alpine"), Source::Context("assets".into()))
    );
    assert_eq!(plan_with("FROM alpine:3", &options).stages[0].base, image("alpine:3"));

    let replaced = plan_with(text, &Options { target: Some("assets".into()), ..options });
    assert_eq!((&replaced.stages[0].base, steps(&replaced)), (&Source::Context("assets".into()), &[][..]));
}

#[test]
fn triggers_of_an_image_run_first_and_can_add_dependencies() {
    let base = json!({"config": {"OnBuild": ["COPY --from=tools a b", "COPY --from=other a b"]}});
    let plan = try_plan("FROM scratch AS tools\nFROM base\nUSER 1", &options(), &base).unwrap();
    assert_eq!(names(&plan), ["tools", "stage-1"]);
    let texts: Vec<_> = steps(&plan).iter().map(|step| step.text.as_str()).collect();
    assert_eq!(texts, ["ONBUILD COPY --from=tools a b", "ONBUILD COPY --from=other a b", "USER 1"]);
    assert_eq!(steps(&plan)[0].lines, Lines { first: 2, last: 2 });
    assert_eq!(document(&plan)["config"].get("OnBuild"), None);

    let error = try_plan("\nFROM base", &options(), &json!({"config": {"OnBuild": ["FROM a"]}})).unwrap_err();
    assert!(error.to_string().starts_with("invalid ONBUILD trigger") && error.lines().unwrap().first == 2);
}

#[test]
fn triggers_are_stored_unexpanded_and_run_in_children_only() {
    let plan = plan("FROM base AS a\nONBUILD RUN <<EOF\necho $A\nEOF\nFROM a AS b\nFROM b");
    assert_eq!(plan.stages[0].document["config"]["OnBuild"], json!(["RUN <<EOF\necho $A\nEOF"]));
    assert_eq!(plan.stages[1].steps[0].created_by, "RUN /bin/sh -c echo $A\n # buildkit");
    assert_eq!(plan.stages[2].steps, []);
}
