//! Build arguments: the predefined ones, the global ones, and those for proxies.

use std::collections::{BTreeMap, BTreeSet};

use std_ext::CollectBTree;

use super::Build;
use super::graph::SelectedStage;
use crate::error::Result;
use crate::syntax::instruction::{Command, Instruction};
use crate::variables::Variables;

const PROXY_NAMES: [&str; 5] = ["HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY"];

/// Returns the variables that `FROM` can use, and that an `ARG` without a default imports into a stage.
pub(super) fn globals(build: &Build) -> Result<Variables> {
    let Build { dockerfile, options, .. } = build;
    let mut globals = Variables::default();
    let mut predefine =
        |name: &str, value: &str| globals.set(name, options.arguments.get(name).map_or(value, String::as_str));
    for (prefix, platform) in [("BUILD", &options.build_platform), ("TARGET", &options.target_platform)] {
        predefine(&format!("{prefix}PLATFORM"), &platform.to_string());
        predefine(&format!("{prefix}OS"), &platform.os);
        predefine(&format!("{prefix}OSVERSION"), "");
        predefine(&format!("{prefix}ARCH"), &platform.architecture);
        predefine(&format!("{prefix}VARIANT"), &platform.variant);
    }
    let last_stage = dockerfile.stages.last().and_then(|stage| stage.from.name.as_deref());
    predefine("TARGETSTAGE", build.target().or(last_stage).unwrap_or("default"));

    for instruction in &dockerfile.preamble {
        for (name, default) in declarations(instruction) {
            let value = build.argument(name, || {
                default.as_ref().map(|default| Ok(build.expand(default, &globals)?.text)).transpose()
            });
            if let Some(value) = value.map_err(|error| error.at(instruction.lines))? {
                globals.set(name, &value);
            }
        }
    }
    Ok(globals)
}

/// Returns the names of the build arguments that have no effect.
pub(super) fn unused(build: &Build, selected: &[SelectedStage]) -> Vec<String> {
    let written = build.dockerfile.stages.iter().flat_map(|stage| &stage.instructions);
    let triggers = selected.iter().flat_map(|stage| &stage.triggers);
    let instructions = build.dockerfile.preamble.iter().chain(written).chain(triggers);
    let declared = declared_names(instructions);

    let is_predefined = |name: &str| {
        build.globals.get(name).is_some()
            || is_proxy(name)
            || name.starts_with("BUILDKIT_")
            || name == "SOURCE_DATE_EPOCH"
    };
    build
        .options
        .arguments
        .keys()
        .filter(|name| !declared.contains(name.as_str()) && !is_predefined(name))
        .cloned()
        .collect()
}

/// Whether an argument configures a proxy. Its value often has a password.
pub(super) fn is_proxy(name: &str) -> bool {
    PROXY_NAMES.iter().any(|proxy| name.eq_ignore_ascii_case(proxy))
}

/// Returns the proxy arguments in both upper and lower case, because programs disagree on the spelling.
pub(super) fn proxies(arguments: &BTreeMap<String, String>) -> Vec<(String, String)> {
    let mut proxies = Vec::new();
    for upper in PROXY_NAMES {
        let lower = upper.to_ascii_lowercase();
        for (name, alternative) in [(upper, lower.as_str()), (lower.as_str(), upper)] {
            let value = arguments.get(name).or(arguments.get(alternative)).filter(|value| !value.is_empty());
            proxies.extend(value.map(|value| (name.to_owned(), value.clone())));
        }
    }
    proxies
}

/// Returns the names that the `ARG` instructions among these declare.
pub(super) fn declared_names<'a>(instructions: impl IntoIterator<Item = &'a Instruction>) -> BTreeSet<&'a str> {
    instructions.into_iter().flat_map(declarations).map(|(name, _)| name.as_str()).collect_btree()
}

fn declarations(instruction: &Instruction) -> &[(String, Option<String>)] {
    if let Command::Arg(declarations) = &instruction.command { declarations } else { &[] }
}
