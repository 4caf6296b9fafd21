//! Compares values, errors and costs with those of Kubernetes 1.34, which are recorded beside this file: the answers of
//! its own libraries to each expression, with the same variables.

use std::fmt::Write as _;

use proptest::prelude::*;
use serde_json::{Value as Json, json};

use crate::cel::{
    AuthorizationCheck, AuthorizationDecision, AuthorizerLibrary, Bindings, CheckedResource, CostBudget, Environment,
    EvaluationError, Program, ReturnType, Subject, max_count,
};

const VARIABLES: &str = include_str!("recorded/variables.json");
const ANSWERS: &str = include_str!("recorded/answers.jsonl");

/// Allows `get`, and fails for `fail`.
struct Authorizer;

impl AuthorizerLibrary for Authorizer {
    fn authorize(&self, check: &AuthorizationCheck) -> AuthorizationDecision {
        let user = match &check.subject {
            Subject::Requester => "ann".to_owned(),
            Subject::ServiceAccount { namespace, name } => format!("system:serviceaccount:{namespace}:{name}"),
        };
        AuthorizationDecision {
            allowed: check.verb == "get",
            reason: if check.verb == "get" { format!("ok {user}") } else { String::new() },
            error: (check.verb == "fail").then(|| "broken".to_owned()),
        }
    }

    fn request_resource(&self) -> CheckedResource {
        CheckedResource { resource: "pods".to_owned(), ..CheckedResource::default() }
    }
}

fn environment(variables: &Json) -> Environment<'static> {
    let schema = &variables["schema"];
    let names = [("object", "dyn"), ("oldObject", "dyn"), ("params", "dyn")];
    Environment::new(&names, ReturnType::Any)
        .with_variables(&[("authorizer", "kubernetes.authorization.Authorizer")])
        .with_schema("self", schema, true)
        .with_schema("oldSelf", schema, true)
        .with_optional_schema("optionalOldSelf", schema, true)
        .with_patches()
}

fn bindings<'d>(variables: &'d Json) -> Bindings<'d> {
    let value = |name: &str| Some(&variables[name]);
    Bindings::new()
        .with("object", value("object"))
        .with("oldObject", value("oldObject"))
        .with("params", None)
        .with("self", value("self"))
        .with("oldSelf", value("oldSelf"))
        .with("optionalOldSelf", value("oldSelf"))
        .with_authorizer(&Authorizer)
}

/// The answer to an expression, in the form of the recorded ones.
fn answer(text: &str, environment: &Environment<'_>, bindings: &Bindings<'_>) -> Json {
    let program = match Program::compile(text, environment) {
        Ok(program) => program,
        Err(errors) => {
            let errors = errors.join("\n");
            return json!({"expression": text, "invalid": errors.trim_start_matches("compilation failed: ")});
        }
    };
    let mut budget = CostBudget::new(CostBudget::VALIDATION);
    let result = program.evaluate(bindings, &mut budget);
    let cost = CostBudget::VALIDATION - budget.remaining();
    match result {
        Ok(value) => json!({"expression": text, "value": value, "cost": cost}),
        Err(error) => json!({"expression": text, "error": error.to_string(), "cost": cost}),
    }
}

#[test]
fn expressions_have_the_values_and_costs_of_kubernetes() {
    let variables: Json = serde_json::from_str(VARIABLES).unwrap();
    let (environment, bindings) = (environment(&variables), bindings(&variables));
    let mut differences = String::new();
    let mut count = 0;
    for line in ANSWERS.lines() {
        let expected: Json = serde_json::from_str(line).unwrap();
        let actual = answer(expected["expression"].as_str().unwrap(), &environment, &bindings);
        if actual != expected {
            writeln!(differences, "- {expected}\n+ {actual}").unwrap();
        }
        count += 1;
    }
    assert!(differences.is_empty(), "{differences}");
    assert!(count > 500, "{count}");
}

fn evaluate_with(text: &str, bindings: &Bindings<'_>, units: u64) -> (Result<Json, EvaluationError>, u64) {
    let variables: Json = serde_json::from_str(VARIABLES).unwrap();
    let environment = environment(&variables)
        .with_composed_variable("small", "1 + 1")
        .with_composed_variable("failing", "1 / 0")
        .with_composed_variable("chained", "variables.small + 1");
    let program = Program::compile(text, &environment).unwrap_or_else(|errors| panic!("{text}: {errors:?}"));
    let mut budget = CostBudget::new(units);
    (program.evaluate(bindings, &mut budget), budget.remaining())
}

#[test]
fn composed_variables_are_evaluated_once_and_only_if_used() {
    let environment = Environment::new(&[], ReturnType::Any).with_composed_variable("small", "1 + 1");
    let compile = |text: &str| Program::compile(text, &environment).unwrap();
    let (small, failing, chained) = (compile("1 + 1"), compile("1 / 0"), compile("variables.small + 1"));
    let bindings = Bindings::new()
        .with_expression("small", &small)
        .with_expression("failing", &failing)
        .with_expression("chained", &chained);
    assert_eq!(evaluate_with("true || variables.failing == 1", &bindings, 10), (Ok(json!(true)), 10));
    // Two units for each use, and one for the evaluation of the variable.
    assert_eq!(evaluate_with("variables.small", &bindings, 10), (Ok(json!(2)), 7));
    assert_eq!(evaluate_with("variables.small", &bindings, 10), (Ok(json!(2)), 8));
    assert_eq!(evaluate_with("variables.chained", &bindings, 10), (Ok(json!(3)), 5));
    let error = r#"composited variable "failing" fails to evaluate: division by zero"#.to_owned();
    assert_eq!(evaluate_with("variables.failing", &bindings, 10).0, Err(EvaluationError::Failed(error)));
}

#[test]
fn an_expression_is_stopped_at_its_limits() {
    let list: Json = (0..2_000).collect::<Vec<_>>().into();
    let bindings = Bindings::new().with("object", Some(&list));
    let quadratic = "object.all(a, object.all(b, a + b >= 0))";
    let error = EvaluationError::Failed("operation cancelled: actual cost limit exceeded".to_owned());
    assert_eq!(evaluate_with(quadratic, &bindings, CostBudget::VALIDATION).0, Err(error));
    assert_eq!(evaluate_with("object.all(a, a >= 0)", &bindings, 1_000), (Err(EvaluationError::OutOfBudget), 0));
    let growing = |start: &str, steps: usize| {
        (0..steps).fold(start.to_owned(), |inner, step| format!("cel.bind(x{step}, {inner}, x{step} + x{step})"))
    };
    // Neither doubling costs much, but the results would fill the memory.
    assert!(evaluate_with(&growing("[1]", 60), &bindings, CostBudget::VALIDATION).0.is_err());
    assert!(evaluate_with(&growing("'a'", 60), &bindings, CostBudget::VALIDATION).0.is_err());
    let large: Json = (0..20_000).map(|number| json!({"a": [number, "text"]})).collect::<Vec<_>>().into();
    let copy = large.clone();
    let bindings = Bindings::new().with("object", Some(&large)).with("oldObject", Some(&copy));
    // The cost of a comparison does not count the parts of the items.
    assert!(evaluate_with("object.all(a, object == oldObject)", &bindings, CostBudget::VALIDATION).0.is_err());
    assert!(evaluate_with("object.map(a, object)", &bindings, CostBudget::VALIDATION).0.is_err());
    let wide = "'a'.replace('', 'b')".to_owned() + &".replace('b', 'bbbbbbbbbbbbbbbbbbbbbbbbb')".repeat(20);
    assert!(evaluate_with(&wide, &bindings, CostBudget::VALIDATION).0.is_err());
}

#[test]
fn deep_expressions_and_values_do_not_exhaust_the_stack() {
    let bindings = Bindings::new();
    let long = format!("0{}", "+1".repeat(250));
    assert_eq!(evaluate_with(&long, &bindings, CostBudget::VALIDATION).0, Ok(json!(250)));
    let nested = |inner: &str| format!("{}{inner}{}", "[".repeat(40), "]".repeat(40));
    let deep = (0..100).rev().fold("x99".to_owned(), |rest, step| {
        let value = if step == 0 { "1".to_owned() } else { format!("x{}", step - 1) };
        format!("cel.bind(x{step}, {}, {rest})", nested(&value))
    });
    let error = EvaluationError::Failed("the result is nested too deeply".to_owned());
    assert_eq!(evaluate_with(&deep, &bindings, CostBudget::VALIDATION).0, Err(error));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn sums_and_comparisons_are_those_of_integers(a in any::<i64>(), b in any::<i64>()) {
        let (left, right) = (json!(a), json!(b));
        let variables = [("a", "dyn"), ("b", "dyn")];
        let program = Program::compile("[a < b, a == b, a + b > a]", &Environment::new(&variables, ReturnType::Any));
        let bindings = Bindings::new().with("a", Some(&left)).with("b", Some(&right));
        let result = program.unwrap().evaluate(&bindings, &mut CostBudget::new(100));
        match a.checked_add(b) {
            Some(sum) => prop_assert_eq!(result, Ok(json!([a < b, a == b, sum > a]))),
            None => prop_assert_eq!(result, Err(EvaluationError::Failed("integer overflow".to_owned()))),
        }
    }
}

#[test]
fn rules_have_the_maximum_costs_of_kubernetes() {
    let variables: Json = serde_json::from_str(VARIABLES).unwrap();
    let environment = environment(&variables);
    let mut differences = String::new();
    for line in include_str!("recorded/max_costs.jsonl").lines() {
        let expected: Json = serde_json::from_str(line).unwrap();
        let program = Program::compile(expected["expression"].as_str().unwrap(), &environment).unwrap();
        if expected["max_cost"] != program.max_cost() {
            writeln!(differences, "- {expected}\n+ {}", program.max_cost()).unwrap();
        }
    }
    assert!(differences.is_empty(), "{differences}");
    assert_eq!(max_count(&variables["schema"], true), 1_048_576);
}
