//! Commands print through `cli::output`, which escapes the characters that control a terminal.

use super::check;
use super::code::lines_with;
use super::files::product_code;

/// Directories with the code of commands.
const COMMANDS: [&str; 8] = [
    "control/dashboard/",
    "node/rootless/",
    "common/processes/",
    "control/backup/src/",
    "src/",
    "control/cli/",
    "control/why/",
    "node/sdk/",
];

/// Files that use the standard streams themselves.
const EXEMPT: [&str; 13] = [
    // The printers.
    "control/cli/src/output.rs",
    "control/cli/src/progress.rs",
    "src/roles/logging.rs",
    // The output of containers and build tools.
    "control/cli/src/logs.rs",
    "src/commands/build.rs",
    "src/commands/ci/command.rs",
    "node/sdk/src/wasm/build/tools.rs",
    "node/sdk/src/wasm/watch.rs",
    // Archives, and messages for other programs.
    "control/cli/src/image/transfer.rs",
    "src/commands/ci/detached.rs",
    "node/sdk/src/wasm/store.rs",
    "src/roles/cni.rs",
    "common/processes/src/parent_pipe.rs",
];

const UNESCAPED: [&str; 5] = ["stdout()", "stderr()", "io::stdout", "io::stderr", "output::raw"];

#[test]
fn commands_print_only_escaped_text() {
    let is_command = |path: &str| COMMANDS.iter().any(|directory| path.starts_with(directory));
    let mut findings = Vec::new();
    for (path, code) in
        product_code().into_iter().filter(|(path, _)| is_command(path) && !EXEMPT.contains(&path.as_str()))
    {
        for word in UNESCAPED {
            let finding =
                |line| format!("{path}:{line}: {word} does not escape control characters: use cli::output::line");
            findings.extend(lines_with(&code, word).into_iter().map(finding));
        }
    }
    check(findings);
}
