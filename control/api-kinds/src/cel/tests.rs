//! Checks of whole expressions and their messages.

use super::*;
use expect_test::{Expect, expect};
use proptest::prelude::*;
use serde_json::Value;

/// The error message for an expression, in the words of Kubernetes.
fn error_message(text: &str, environment: &Environment<'_>) -> Option<String> {
    match type_check(text, environment) {
        Ok(typed) => environment.return_type.mismatch(&typed.ty),
        Err(detail) => Some(compilation_failed(&detail)),
    }
}

fn environment() -> Environment<'static> {
    const VARIABLES: &[(&str, &str)] = &[
        ("object", "dyn"),
        ("oldObject", "dyn"),
        ("request", "kubernetes.AdmissionRequest"),
        ("namespaceObject", "kubernetes.Namespace"),
        ("authorizer", "kubernetes.authorization.Authorizer"),
        ("authorizer.requestResource", "kubernetes.authorization.ResourceCheck"),
    ];
    Environment::new(VARIABLES, ReturnType::Bool).with_composed_variable("limit", "size(request.name)")
}

fn message(text: &str) -> String {
    let value = Value::from(text);
    check(&Field::root(&value), &environment()).map(|error| error.message()).unwrap_or_default()
}

fn check_message(text: &str, expected: &Expect) {
    expected.assert_eq(&message(text));
}

#[test]
fn valid_expressions_pass() {
    for text in [
        "true",
        "object.spec.replicas <= 5",
        "!has(object.spec.tolerations) || object.spec.tolerations.all(t, t.key in ['a', 'b'])",
        "object.metadata.?labels['a'].orValue('') == \"b\"",
        "object.spec.containers.exists(c, c.image.startsWith(request.namespace + '/'))",
        "object.m.all(k, v, k == v)",
        "object.items.map(i, i.name).filter(n, n != '').size() > 0",
        "sets.contains(object.a, [1, 2]) && type(object) == map",
        "variables.limit > 3 ? true : false",
        "quantity(object.q).isLessThan(quantity('1Gi')) && ip('10.0.0.1').family() == 4",
        "object.m.transformMap(k, v, v + 1).exists(x, y, y > 1)",
        "optional.of(object).optMap(o, o.a).hasValue() && cidr('10.0.0.0/8').containsIP('10.0.0.1')",
        "// only some\nobject.kind == 'A' && r'\\d' != '\\xff' && b'a' == b'\\xff'",
        "object.`a-b` == null",
        "authorizer.group('apps').resource('deployments').namespace(request.namespace).check('get').allowed()",
        "authorizer.requestResource.check('update').reason() == ''",
        "namespaceObject.metadata.labels.?tier.orValue('').startsWith('a') && namespaceObject.status.phase == 'Active'",
        "request.userInfo.extra['a'].exists(one, one.find('[0-9]+') == '1')",
        "url('https://a.b/').getQuery()['a'].size() == 0 && !format.dns1123Label().validate('a').hasValue()",
        "semver('1.2.3').major() > 0 && '%d of %s'.format([dyn(1), 'a']).lowerAscii() != ''",
        "timestamp('2026-01-01T00:00:00Z') - namespaceObject.metadata.creationTimestamp > duration('1h30m')",
        "[1, 2].sum() == 3 && ['a'].join(',') == 'a' && 1 < 2.5 && dyn(1) == 'a'",
        "cel.bind(all, object.a, all.b || all.c)",
        "{'a': 1}.all(k, k == 'a') && 'a' in {'a': 1} && [[1], []].size() == 2",
    ] {
        assert_eq!(message(text), "", "{text}");
    }
}

#[test]
fn a_syntax_error_is_shown_with_its_location() {
    check_message(
        "object.spec.replicas <=",
        &expect![[r#"
            Invalid value: "object.spec.replicas <=": compilation failed: ERROR: <input>:1:24: Syntax error: mismatched input '<EOF>' expecting {'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}
             | object.spec.replicas <=
             | .......................^"#]],
    );
    check_message(
        "object.x == 1 &&\n  (true",
        &expect![[r#"
            Invalid value: "object.x == 1 &&\n  (true": compilation failed: ERROR: <input>:2:8: Syntax error: missing ')' at '<EOF>'
             |   (true
             | .......^"#]],
    );
    check_message(
        "has(object)",
        &expect![[r#"
            Invalid value: "has(object)": compilation failed: ERROR: <input>:1:5: invalid argument to has() macro
             | has(object)
             | ....^"#]],
    );
}

#[test]
fn every_undeclared_name_is_reported() {
    check_message(
        "objct.spec == 'ä' || self.a.exists(c, c == d)",
        &expect![[r#"
            Invalid value: "objct.spec == 'ä' || self.a.exists(c, c == d)": compilation failed: ERROR: <input>:1:1: undeclared reference to 'objct' (in container '')
             | objct.spec == 'ä' || self.a.exists(c, c == d)
             | ^
            ERROR: <input>:1:22: undeclared reference to 'self' (in container '')
             | objct.spec == 'ä' || self.a.exists(c, c == d)
             | ...............．.....^
            ERROR: <input>:1:44: undeclared reference to 'd' (in container '')
             | objct.spec == 'ä' || self.a.exists(c, c == d)
             | ...............．...........................^"#]],
    );
    check_message(
        "variables.most > 1",
        &expect![[r#"
            Invalid value: "variables.most > 1": compilation failed: ERROR: <input>:1:10: undefined field 'most'
             | variables.most > 1
             | .........^"#]],
    );
}

#[test]
fn calls_without_a_matching_overload_are_reported() {
    check_message(
        "1 + 'a' == 2 && object.foo(1)",
        &expect![[r#"
        Invalid value: "1 + 'a' == 2 && object.foo(1)": compilation failed: ERROR: <input>:1:3: found no matching overload for '_+_' applied to '(int, string)'
         | 1 + 'a' == 2 && object.foo(1)
         | ..^
        ERROR: <input>:1:27: undeclared reference to 'foo' (in container '')
         | 1 + 'a' == 2 && object.foo(1)
         | ..........................^"#]],
    );
    check_message(
        "'a'.startsWith(1) || size(1) > 0",
        &expect![[r#"
        Invalid value: "'a'.startsWith(1) || size(1) > 0": compilation failed: ERROR: <input>:1:15: found no matching overload for 'startsWith' applied to 'string.(int)'
         | 'a'.startsWith(1) || size(1) > 0
         | ..............^
        ERROR: <input>:1:26: found no matching overload for 'size' applied to '(int)'
         | 'a'.startsWith(1) || size(1) > 0
         | .........................^"#]],
    );
    check_message(
        "lowerAscii('a') == 'a' || undefined(1)",
        &expect![[r#"
        Invalid value: "lowerAscii('a') == 'a' || undefined(1)": compilation failed: ERROR: <input>:1:11: found no matching overload for 'lowerAscii' applied to '(string)'
         | lowerAscii('a') == 'a' || undefined(1)
         | ..........^
        ERROR: <input>:1:36: undeclared reference to 'undefined' (in container '')
         | lowerAscii('a') == 'a' || undefined(1)
         | ...................................^"#]],
    );
    check_message(
        "quantity(1).isLessThan('2')",
        &expect![[r#"
        Invalid value: "quantity(1).isLessThan('2')": compilation failed: ERROR: <input>:1:9: found no matching overload for 'quantity' applied to '(int)'
         | quantity(1).isLessThan('2')
         | ........^
        ERROR: <input>:1:23: found no matching overload for 'isLessThan' applied to '!error!.(string)'
         | quantity(1).isLessThan('2')
         | ......................^"#]],
    );
}

#[test]
fn unknown_fields_and_invalid_ranges_are_reported() {
    check_message(
        "request.name.first == 'a'",
        &expect![[r#"
        Invalid value: "request.name.first == 'a'": compilation failed: ERROR: <input>:1:13: type 'string' does not support field selection
         | request.name.first == 'a'
         | ............^"#]],
    );
    check_message(
        "request.nam == 'a' && authorizer.x",
        &expect![[r#"
        Invalid value: "request.nam == 'a' && authorizer.x": compilation failed: ERROR: <input>:1:8: undefined field 'nam'
         | request.nam == 'a' && authorizer.x
         | .......^
        ERROR: <input>:1:33: unexpected failed resolution of 'kubernetes.authorization.Authorizer'
         | request.nam == 'a' && authorizer.x
         | ................................^"#]],
    );
    check_message(
        "ip('10.0.0.1').x == 1",
        &expect![[r#"
        Invalid value: "ip('10.0.0.1').x == 1": compilation failed: ERROR: <input>:1:15: type 'net.IP' does not support field selection
         | ip('10.0.0.1').x == 1
         | ..............^"#]],
    );
    check_message(
        "'abc'.all(c, c == 'a')",
        &expect![[r#"
        Invalid value: "'abc'.all(c, c == 'a')": compilation failed: ERROR: <input>:1:1: expression of type 'string' cannot be range of a comprehension (must be list, map, or dynamic)
         | 'abc'.all(c, c == 'a')
         | ^"#]],
    );
    check_message(
        "object.a.all(x, x + 1)",
        &expect![[r#"
        Invalid value: "object.a.all(x, x + 1)": compilation failed: ERROR: <input>:1:13: found no matching overload for '_&&_' applied to '(bool, int)'
         | object.a.all(x, x + 1)
         | ............^"#]],
    );
    check_message(
        "['a'].exists(x, x == 1)",
        &expect![[r#"
        Invalid value: "['a'].exists(x, x == 1)": compilation failed: ERROR: <input>:1:19: found no matching overload for '_==_' applied to '(string, int)'
         | ['a'].exists(x, x == 1)
         | ..................^"#]],
    );
}

#[test]
fn branches_have_one_type_and_objects_need_permission() {
    check_message(
        "1 ? true : false",
        &expect![[r#"
        Invalid value: "1 ? true : false": compilation failed: ERROR: <input>:1:3: found no matching overload for '_?_:_' applied to '(int, bool, bool)'
         | 1 ? true : false
         | ..^"#]],
    );
    check_message(
        "object.a ? 1 : 'b'",
        &expect![[r#"
        Invalid value: "object.a ? 1 : 'b'": compilation failed: ERROR: <input>:1:10: found no matching overload for '_?_:_' applied to '(dyn, int, string)'
         | object.a ? 1 : 'b'
         | .........^"#]],
    );
    check_message(
        "Object{spec: 1} == null",
        &expect![[r#"
        Invalid value: "Object{spec: 1} == null": compilation failed: ERROR: <input>:1:7: undeclared reference to 'Object' (in container '')
         | Object{spec: 1} == null
         | ......^"#]],
    );
}

#[test]
fn lists_and_maps_have_items_of_one_type() {
    check_message(
        "[1, 'a', 2u].size() == 3",
        &expect![[r#"
        Invalid value: "[1, 'a', 2u].size() == 3": compilation failed: ERROR: <input>:1:5: expected type 'int' but found 'string'
         | [1, 'a', 2u].size() == 3
         | ....^"#]],
    );
    check_message(
        "{'a': 1, 'b': 'c', 1: 2}.size() == 3",
        &expect![[r#"
        Invalid value: "{'a': 1, 'b': 'c', 1: 2}.size() == 3": compilation failed: ERROR: <input>:1:15: expected type 'int' but found 'string'
         | {'a': 1, 'b': 'c', 1: 2}.size() == 3
         | ..............^
        ERROR: <input>:1:20: expected type 'string' but found 'int'
         | {'a': 1, 'b': 'c', 1: 2}.size() == 3
         | ...................^"#]],
    );
    check_message("[{}, {'a': 1}].size() == 1 && '%s %d'.format(['a', 1]) != ''", &expect![""]);
    check_message(
        "[1, object.a] == [1]",
        &expect![[r#"
            Invalid value: "[1, object.a] == [1]": compilation failed: ERROR: <input>:1:11: expected type 'int' but found 'dyn'
             | [1, object.a] == [1]
             | ..........^"#]],
    );
}

#[test]
fn invalid_duration_and_timestamp_literals_are_reported() {
    check_message(
        "duration('1 hour') > duration('1h') || timestamp('today') > timestamp(0)",
        &expect![[r#"
        Invalid value: "duration('1 hour') > duration('1h') || timestamp('today') > timestamp(0)": compilation failed: ERROR: <input>:1:10: invalid duration argument
         | duration('1 hour') > duration('1h') || timestamp('today') > timestamp(0)
         | .........^
        ERROR: <input>:1:50: invalid timestamp argument
         | duration('1 hour') > duration('1h') || timestamp('today') > timestamp(0)
         | .................................................^"#]],
    );
}

#[test]
fn invalid_patterns_are_reported() {
    check_message("request.name.matches('^[a-z]+$') || object.a.matches(object.b)", &expect![""]);
    check_message(
        "request.name.matches('(a')",
        &expect![[r#"
            Invalid value: "request.name.matches('(a')": compilation failed: ERROR: <input>:1:22: invalid matches argument
             | request.name.matches('(a')
             | .....................^"#]],
    );
}

#[test]
fn mutations_construct_only_their_own_objects() {
    let error = |text: &str, return_type: ReturnType| {
        error_message(text, &environment().with_patches().with_return_type(return_type)).unwrap_or_default()
    };
    for text in [
        "Object{spec: Object.spec{replicas: 3, template: Object.spec.template{}}}",
        "object.a ? Object{metadata: Object.metadata{labels: {'a': 'b'}}} : Object{}",
    ] {
        assert_eq!(error(text, ReturnType::ApplyConfiguration), "", "{text}");
    }
    let patch = "[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a/b'), value: 'c'}]";
    assert_eq!(error(patch, ReturnType::JsonPatch), "");
    assert_eq!(error("[]", ReturnType::JsonPatch), "must evaluate to list(JSONPatch) but got list(dyn)");
    assert_eq!(error("1", ReturnType::ApplyConfiguration), "must evaluate to Object but got int");
    expect![[r#"
        compilation failed: ERROR: <input>:1:14: expected type of field 'op' is 'string' but provided type is 'int'
         | [JSONPatch{op: 1, pth: 'a'}]
         | .............^
        ERROR: <input>:1:22: undefined field 'pth'
         | [JSONPatch{op: 1, pth: 'a'}]
         | .....................^"#]]
    .assert_eq(&error("[JSONPatch{op: 1, pth: 'a'}]", ReturnType::JsonPatch));
}

#[test]
fn composed_variables_have_the_type_of_their_expression() {
    check_message(
        "variables.limit == 'a'",
        &expect![[r#"
        Invalid value: "variables.limit == 'a'": compilation failed: ERROR: <input>:1:17: found no matching overload for '_==_' applied to '(int, string)'
         | variables.limit == 'a'
         | ................^"#]],
    );
    let environment = environment().with_composed_variable("text", "variables.limit > 1 ? 'a' : 'b'");
    assert_eq!(error_message("variables.text + 'c' == 'ac'", &environment), None);
    assert!(
        error_message("variables.text > 1", &environment)
            .is_some_and(|detail| detail.contains("'_>_' applied to '(string, int)'"))
    );
}

/// Each variable doubles the size of the previous type.
#[test]
fn types_that_grow_without_limit_become_dyn() {
    let nested = (0..60).rev().fold("x59.size() == 0".to_owned(), |inner, nth| {
        let value = if nth == 0 { "1".to_owned() } else { format!("{{x{0}: x{0}}}", nth - 1) };
        format!("cel.bind(x{nth}, {value}, {inner})")
    });
    // The full type would have 2^60 parts, and this test would not end.
    assert_eq!(error_message(&nested, &environment()), None);
}

#[test]
fn a_wrong_return_type_is_reported() {
    check_message(
        "object.a + 'b'",
        &expect![[r#"Invalid value: "object.a + 'b'": must evaluate to bool but got string"#]],
    );
    check_message("object.a", &expect![[r#"Invalid value: "object.a": must evaluate to bool but got dyn"#]]);
    check_message(
        "[timestamp(1)]",
        &expect![[r#"Invalid value: "[timestamp(1)]": must evaluate to bool but got list(google.protobuf.Timestamp)"#]],
    );
    let device = |text: &str| {
        let environment = Environment::new(&[("device", "kubernetes.DRADevice")], ReturnType::BoolOrAny);
        error_message(text, &environment).unwrap_or_default()
    };
    assert_eq!(device("device.attributes['a.b'].healthy"), "");
    assert_eq!(device("device.capacity['a.b'].memory.isGreaterThan(quantity('1Gi')) && device.driver == 'a'"), "");
    assert_eq!(device("device.driver"), "must evaluate to bool or the unknown type, not string");
    let error = |text: &str, return_type: ReturnType| {
        error_message(text, &environment().with_return_type(return_type)).unwrap_or_default()
    };
    assert_eq!(error("1", ReturnType::Text), "must evaluate to string but got int");
    assert_eq!(
        error("object.a == 1", ReturnType::TextOrNull),
        "must evaluate to one of [string null_type] but got bool"
    );
    assert_eq!(error("'n: ' + string(object.n)", ReturnType::Text), "");
    assert_eq!(error("null", ReturnType::TextOrNull), "");
    assert_eq!(error("[1]", ReturnType::Any), "");
}

#[test]
fn expressions_that_are_too_deep_or_too_long_are_refused() {
    let nested = |depth: usize| format!("{}true{}", "(".repeat(depth), ")".repeat(depth));
    assert_eq!(error_message(&nested(200), &environment()), None);
    let deep = "compilation failed: ERROR: <input>:-1:0: expression recursion limit exceeded: 250";
    for text in
        [nested(5_000), "[".repeat(9_000), format!("object{}", ".a".repeat(49_000)), "object.all(x,".repeat(3_000)]
    {
        assert_eq!(error_message(&text, &environment()).unwrap(), deep, "{}", text.len());
    }
    for chain in [".a", "[0]", "+1"] {
        let error = |links| error_message(&format!("object{}", chain.repeat(links)), &environment());
        assert_ne!(error(250).as_deref(), Some(deep), "{chain}");
        assert_eq!(error(251).as_deref(), Some(deep), "{chain}");
        assert_eq!(error(7_900).as_deref(), Some(deep), "{chain}");
    }
    assert_eq!(error_message(&format!("true{}", " || true".repeat(7_900)), &environment()), None);
    let error = error_message(&format!("true{}", " || unknown".repeat(7_900)), &environment()).unwrap();
    assert!(error.ends_with("errors were truncated") && error.len() < 100_000, "{} bytes", error.len());
    let detail =
        "compilation failed: ERROR: <input>:-1:0: expression code point size exceeds limit: size: 100001, limit 100000";
    assert_eq!(error_message(&"x".repeat(100_001), &environment()).unwrap(), detail);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn no_text_makes_the_checker_panic(text in "\\PC{0,40}|[a-c.()\\[\\]{}?:'\"+<=!&|, 0-9x\\\\@`-]{0,40}") {
        let _error = error_message(&text, &environment());
    }
}
