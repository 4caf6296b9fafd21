//! Dockerfiles and `.dockerignore` files. The property tests of the `dockerfile` crate run these targets too.

use dockerfile::pattern::{self, Patterns};
use dockerfile::plan::{Action, ImageConfigs, Mount, Options, Planning, Source, Stage};
use dockerfile::{Dockerfile, path};

/// Planning ends after one request for images, errors have a position in the file, and the plan can be executed in order.
pub(crate) fn plan(data: &[u8]) {
    let line_count = data.split(|byte| *byte == b'\n').count();
    let check_error = |error: dockerfile::Error| {
        let is_in_file =
            error.lines().is_none_or(|lines| 1 <= lines.first && lines.first <= lines.last && lines.last <= line_count);
        assert!(is_in_file, "{error:?}");
    };
    let Ok(file) = Dockerfile::parse(data).map_err(check_error) else { return };

    let platform = || "linux/amd64".parse().unwrap();
    let options = Options { build_platform: platform(), target_platform: platform(), ..Options::default() };
    let mut images = ImageConfigs::new();
    if let Ok(Planning::NeedsImages(requests)) = file.plan(&options, &images) {
        images.extend(requests.into_iter().map(|(request, _)| (request, serde_json::Map::new())));
    }

    match file.plan(&options, &images) {
        Ok(Planning::Ready(plan)) => {
            plan.stages.iter().enumerate().for_each(|(index, stage)| check_stage(stage, index, &images));
        }
        Ok(Planning::NeedsImages(requests)) => panic!("asked again for {requests:?}"),
        Err(error) => check_error(error),
    }
}

fn check_stage(stage: &Stage, index: usize, images: &ImageConfigs) {
    let check_source = |source: &Source| match source {
        Source::Stage(other) => assert!(*other < index),
        Source::Image(request) => assert!(images.contains_key(request)),
        _ => {}
    };
    let check_path = |path: &str| assert!(path.starts_with('/') && path::clean(path) == path, "{path:?}");

    check_source(&stage.base);
    for step in &stage.steps {
        assert!(!step.text.contains('\n'));
        match &step.action {
            Action::None => {}
            Action::MakeDirectory { path, .. } => check_path(path),
            Action::Copy(copy) => {
                check_source(&copy.from);
                check_path(
                    copy.destination.strip_suffix('/').filter(|path| !path.is_empty()).unwrap_or(&copy.destination),
                );
            }
            Action::Run(run) => {
                check_path(&run.working_directory);
                let program = run.argv.last().unwrap();
                assert!(run.script.is_none() || path::clean(program).starts_with("/dev/pipes/"));
                for mount in &run.mounts {
                    if let Mount::Bind { target, from, source, .. } | Mount::Cache { target, from, source, .. } = mount
                    {
                        check_source(from);
                        check_path(target);
                        check_path(source);
                    }
                }
            }
        }
    }
}

/// The first line is a path, and the rest is a `.dockerignore` file. A directory that may be skipped has no included file.
pub(crate) fn patterns(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let Some((path, content)) = text.split_once('\n') else { return };
    let Ok(patterns) = Patterns::parse_ignore_file(content.as_bytes()) else { return };
    let path = path::clean(&format!("/{path}")).split_off(1);

    for (end, _) in path.match_indices('/') {
        let directory = &path[..end];
        if patterns.excludes(directory) && !patterns.may_include_below(directory) {
            assert!(patterns.excludes(&path), "{path:?} below {directory:?}");
        }
    }
    for text in patterns.texts().iter().filter(|text| !pattern::has_wildcard(text) && !text.contains('\\')) {
        assert_eq!(pattern::matches_name(text, &path), *text == path);
    }
}
