//! Direction of imports within the binary: commands use process roles, never the reverse.

use super::check;
use super::code::{code, lines_with};
use super::files::sources;

#[test]
fn roles_do_not_import_commands() {
    let is_role = |path: &str| path == "src/roles.rs" || path.starts_with("src/roles/");
    let roles: Vec<_> = sources().into_iter().filter(|file| is_role(&file.path)).collect();
    assert!(!roles.is_empty(), "src/roles has moved: update this rule");

    let mut findings = Vec::new();
    for file in roles {
        for line in uses_of_commands(&file.text) {
            findings.push(format!("{}:{line}: a role uses a command: move the shared code to src/roles", file.path));
        }
    }
    check(findings);
}

/// Returns the numbers of the lines that use `commands` as a module, in a path or in an import.
fn uses_of_commands(text: &str) -> Vec<usize> {
    let code = code(text);
    let lines: Vec<&str> = code.lines().collect();
    let is_module = |line: &str| line.contains("commands::") || line.contains("::commands") || line.contains("use ");
    lines_with(&code, "commands").into_iter().filter(|number| is_module(lines[number - 1])).collect()
}

#[test]
fn paths_and_imports_count_but_comments_and_variables_do_not() {
    let text = "use crate::commands;\nuse crate::{commands, sys};\ncommands::ci::run();\n// crate::commands\nlet commands = 1;\n";
    assert_eq!(uses_of_commands(text), [1, 2, 3]);
}
