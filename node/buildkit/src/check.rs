//! The result of `docker build --check`.

use serde_json::json;

use crate::proto::frontend::SolveResult;

/// The name that clients print above each warning. The builder's warnings have no rule names of their own.
const RULE_NAME: &str = "DockerfileCheck";

/// Returns the report for these warnings, with the exit code of the client.
pub(crate) fn result(warnings: &[String]) -> SolveResult {
    // Clients require a location. A negative index means that it has no file.
    let entry = |warning| json!({"ruleName": RULE_NAME, "detail": warning, "location": {"sourceIndex": -1}});
    let report = json!({"warnings": warnings.iter().map(entry).collect::<Vec<_>>(), "sources": []});

    let metadata = [
        ("result.json", report.to_string()),
        ("result.txt", warnings.iter().map(|warning| format!("WARNING: {warning}\n")).collect()),
        ("result.statuscode", u8::from(!warnings.is_empty()).to_string()),
    ];
    SolveResult { r#ref: None, metadata: metadata.map(|(key, value)| (key.to_owned(), value.into())).into() }
}
