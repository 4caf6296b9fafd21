//! Habits of kubectl's users: options before the command, and commands and options that only kubectl has.

use std::ffi::OsString;

use clap::Parser;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::Arguments;

/// Options with a value that kubectl accepts before the command.
const LEADING_OPTIONS: [&str; 4] = ["-n", "--namespace", "--kubeconfig", "--context"];
/// Commands of which Bireme has a subset.
const SHARED_COMMANDS: [&str; 4] = ["get", "apply", "delete", "logs"];
/// Commands that only kubectl has.
const KUBECTL_COMMANDS: &str = "annotate api-resources api-versions attach auth autoscale cluster-info config cordon cp create \
    debug describe diff drain edit events exec explain expose kustomize label patch port-forward proxy replace rollout run \
    scale set taint top uncordon wait";
const INSTALLATION: &str = "https://kubernetes.io/docs/tasks/tools/";

impl Arguments {
    /// Parses the arguments of this process, and exits if they are invalid or ask for help.
    #[must_use]
    pub fn from_command_line() -> Self {
        parse(std::env::args_os().collect()).unwrap_or_else(|error| error.exit())
    }
}

fn parse(words: Vec<OsString>) -> Result<Arguments, clap::Error> {
    let words = with_options_last(words);
    Arguments::try_parse_from(&words).map_err(|mut error| {
        let command = words.get(1).and_then(|word| word.to_str()).unwrap_or_default();
        if let Some(tip) = tip(error.kind(), command) {
            // Clap's own tips would suggest an unrelated command, or to pass the option as a name.
            error.remove(ContextKind::SuggestedSubcommand);
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        error
    })
}

fn tip(kind: ErrorKind, command: &str) -> Option<String> {
    match kind {
        ErrorKind::UnknownArgument if SHARED_COMMANDS.contains(&command) => Some(format!(
            "`bireme {command}` has only the everyday options of `kubectl {command}`; for the others, use kubectl: {INSTALLATION}"
        )),
        ErrorKind::InvalidSubcommand if KUBECTL_COMMANDS.split_whitespace().any(|known| known == command) => {
            Some(format!("use `kubectl {command}`, which works with Bireme: {INSTALLATION}"))
        }
        ErrorKind::InvalidSubcommand if command == "version" => Some("use `bireme --version`".to_owned()),
        ErrorKind::InvalidSubcommand if command == "status" => {
            Some("use `bireme get nodes`, `bireme get pods -A`, or `bireme why KIND/NAME`".to_owned())
        }
        _ => None,
    }
}

/// Moves the [`LEADING_OPTIONS`] from before the command to the end of its options.
fn with_options_last(mut words: Vec<OsString>) -> Vec<OsString> {
    let mut command = 1;
    while let Some(word) = words.get(command).and_then(|word| word.to_str()) {
        let name = word.split_once('=').map_or(word, |(name, _)| name);
        if !LEADING_OPTIONS.contains(&name) && !word.starts_with("-n") {
            break;
        }
        command += if LEADING_OPTIONS.contains(&word) { 2 } else { 1 };
    }

    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    if command < end {
        words[1..end].rotate_left(command - 1);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments::Command;

    fn parse_line(line: &str) -> Result<Arguments, clap::Error> {
        parse(format!("bireme {line}").split_whitespace().map(OsString::from).collect())
    }

    #[test]
    fn options_may_come_before_the_command() {
        for line in ["-n a --context=b get pods", "-na --context b get pods", "--namespace=a get pods --context b"] {
            let Command::Get(get) = parse_line(line).unwrap().command else { panic!("{line}") };
            assert_eq!((get.target.namespace.as_deref(), get.context.context.as_deref()), (Some("a"), Some("b")));
        }
        assert!(parse_line("-n a net trace pod/a svc/b").is_ok());
        assert!(parse_line("-n").is_err());
    }

    #[test]
    fn the_rest_of_kubectl_is_pointed_to() {
        let error = |line: &str| parse_line(line).unwrap_err().to_string();
        assert!(error("describe pod a").contains("use `kubectl describe`"));
        assert!(error("apply -f a --prune").contains("for the others, use kubectl"));
        assert!(!error("up --prune").contains("kubectl"));
    }

    #[test]
    fn contradictory_selections_are_refused() {
        for line in ["delete pod a --all", "delete -f a -l b=c", "get pod a -l b=c", "logs a -l b=c", "logs"] {
            assert!(parse_line(line).is_err(), "{line}");
        }
    }
}
