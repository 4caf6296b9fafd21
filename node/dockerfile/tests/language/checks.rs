//! Build checks and their settings.

use super::*;

/// Returns the warnings without their explanations.
fn rules(plan: &Plan) -> Vec<String> {
    let shorten =
        |warning: &String| format!("{} {}", warning.split_once(':').unwrap().0, warning.rsplit_once(" (").unwrap().1);
    plan.warnings.iter().map(|warning| shorten(warning).replace(')', "")).collect()
}

#[test]
fn common_mistakes_are_reported_with_their_rule_and_line() {
    let text = "FROM base$TAG as Build\nMAINTAINER a\nenv A 1\nARG API_TOKEN PUBLIC_KEY\nWORKDIR a\nUSER $NAME\nCMD a\n\
                CMD [\"a\"]\nEXPOSE 1:2/TCP";
    let expected = [
        "FromAsCasing line 1",
        "StageNameCasing line 1",
        "UndefinedArgInFrom line 1",
        "MaintainerDeprecated line 2",
        "ConsistentInstructionCasing line 3",
        "LegacyKeyValueFormat line 3",
        "SecretsUsedInArgOrEnv line 4",
        "WorkdirRelativePath line 5",
        "UndefinedVar line 6",
        "JSONArgsRecommended line 7",
        "MultipleInstructionsDisallowed line 7",
        "ExposeInvalidFormat line 9",
        "ExposeProtoCasing line 9",
    ];
    assert_eq!(rules(&plan(text)), expected);
    assert_eq!(plan("ARG TAG\nFROM base$TAG AS a\nARG A\nENV PATH=$PATH:$A${B:-}\nRUN echo $HOME").warnings, [""; 0]);
}

#[test]
fn checks_can_be_skipped_for_a_file_or_an_instruction() {
    let text = "FROM base\nMAINTAINER a\n# check=skip=MaintainerDeprecated\nMAINTAINER b\nCMD a";
    assert_eq!(rules(&plan(text)), ["MaintainerDeprecated line 2", "JSONArgsRecommended line 5"]);
    assert_eq!(
        rules(&plan(format!("# check=skip=Other, JSONArgsRecommended\n{text}"))),
        ["MaintainerDeprecated line 3"]
    );
    assert_eq!(plan(format!("# check=skip=all;error=true\n{text}")).warnings, [""; 0]);
}

#[test]
fn checks_can_fail_the_build() {
    let text = "# check=error=true\nFROM base as a\nCMD a";
    assert_eq!(error(text).to_string(), "lint violation found for rules: FromAsCasing, JSONArgsRecommended");
    assert_eq!(plan_with(text, &with_arguments(&[("BUILDKIT_DOCKERFILE_CHECK", "error=false")])).warnings.len(), 2);
    assert_eq!(error("# check=strict\nFROM base").to_string(), "invalid check option \"strict\"");
}
