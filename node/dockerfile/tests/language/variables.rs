//! Expansion, and the scopes of `ARG` and `ENV`.

use super::*;

#[test]
fn words_expand_as_in_a_shell() {
    let cases = [
        ("$V.${V}x", "a/b.c/d.é.a/b.c/d.éx"),
        (r#"'$V' "$E'" \$V "\$\a" a\ b $ $1"#, r"$V ' $V $\a a b $ "),
        ("${U:-x}|${U-x}|${E:-x}|${E-x}|${U:-${E:-'}'}}", "x|x|x||}"),
        ("${U:+x}|${U+x}|${E:+x}|${E+x}|${V:+x}|${E?}", "|||x|x|"),
        ("${V#*/}|${V##*/}|${V#x}|${V#\\*}", "b.c/d.é|d.é|a/b.c/d.é|a/b.c/d.é"),
        ("${V%.*}|${V%%.*}|${V%?}|${U%x}", "a/b.c/d|a/b|a/b.c/d.|"),
        (r"${V/./-}|${V//./-}|${V//\//}|${V/b*d/$E}", "a/b-c/d.é|a/b-c/d-é|ab.cd.é|a/.é"),
    ];
    for (word, expected) in cases {
        assert_eq!(
            variable(&stage(&format!("ENV V=a/b.c/d.é E=\nENV R {word}\nRUN true")), "R").unwrap(),
            expected,
            "{word}"
        );
    }
}

#[test]
fn malformed_and_required_variables_are_errors() {
    assert_refused(&[
        ("USER ${A", "missing '}'"),
        ("USER ${}", "bad substitution"),
        ("USER ${A:1}", "unsupported modifier (:1)"),
        ("USER \"a", "looking for matching double-quote"),
        ("USER ${A:?}", "A: is not allowed to be unset"),
        ("USER ${A?set it}", "A: set it"),
    ]);
}

#[test]
fn one_env_instruction_sees_the_values_before_it() {
    let plan = stage("ENV A=1\nENV A=2 B=$A\nARG C=3 D=$C\nRUN true");
    assert_eq!(last_run(&plan).environment[1..], pairs(&[("A", "2"), ("B", "1"), ("C", "3"), ("D", "3")]));
}

#[test]
fn a_stage_must_import_global_arguments() {
    let text = "ARG A=1 B=2\nARG C=${A}0\nFROM base\nARG A C D\nRUN true";
    let plan = plan_with(text, &with_arguments(&[("A", "7"), ("TYPO", "x"), ("BUILDKIT_INLINE_CACHE", "1")]));
    assert_eq!(last_run(&plan).environment[1..], pairs(&[("A", "7"), ("C", "70")]));
    assert_eq!(history(&plan), ["ARG A=7 C=70 D", "RUN |3 A=7 C=70 D= /bin/sh -c true # buildkit"]);
    assert_eq!(plan.unused_arguments, ["TYPO"]);
    assert_eq!(document(&plan)["config"]["Env"].as_array().unwrap().len(), 1);
}

#[test]
fn arguments_reach_derived_stages_only() {
    assert_eq!(variable(&plan("FROM base AS a\nARG A=1\nFROM a\nRUN true"), "A").unwrap(), "1");
    assert_eq!(variable(&plan("FROM base AS a\nARG A=1\nFROM base\nRUN true"), "A"), None);
}

#[test]
fn env_replaces_an_argument_and_an_argument_never_changes_the_image() {
    let options = with_arguments(&[("A", "argument")]);
    assert_eq!(variable(&plan_with("FROM base\nARG A\nENV A=env\nRUN true", &options), "A").unwrap(), "env");

    let plan = plan_with("FROM base\nENV A=env\nARG A\nRUN true", &options);
    assert_eq!(variable(&plan, "A").unwrap(), "argument");
    assert_eq!(document(&plan)["config"]["Env"][1], "A=env");
}

#[test]
fn platform_arguments_are_predefined() {
    let options = Options { target_platform: "linux/arm".parse().unwrap(), ..options() };
    let plan = plan_with("FROM base AS App\nARG BUILDARCH TARGETPLATFORM TARGETVARIANT TARGETSTAGE", &options);
    assert_eq!(history(&plan), ["ARG BUILDARCH=amd64 TARGETPLATFORM=linux/arm/v7 TARGETVARIANT=v7 TARGETSTAGE=app"]);
}

#[test]
fn proxy_arguments_reach_commands_but_not_the_history() {
    let options = with_arguments(&[("http_proxy", "http://user:password@proxy")]);
    let plan = plan_with("FROM base\nRUN true", &options);
    let expected = [("HTTP_PROXY", "http://user:password@proxy"), ("http_proxy", "http://user:password@proxy")];
    assert_eq!(last_run(&plan).proxy_environment, pairs(&expected));
    assert_eq!((variable(&plan, "http_proxy"), plan.unused_arguments), (None, vec![]));

    let declared = plan_with("FROM base\nARG http_proxy\nRUN true", &options);
    assert_eq!(last_run(&declared).proxy_environment, pairs(&expected[..1]));
    assert!(variable(&declared, "http_proxy").is_some());
    assert_eq!(history(&declared), ["ARG http_proxy", "RUN /bin/sh -c true # buildkit"]);
}
