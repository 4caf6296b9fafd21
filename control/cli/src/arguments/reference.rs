//! Generates the command reference, `docs/reference/commands`, and checks that the committed pages are up to date.

use std::collections::BTreeMap;

use clap::builder::PossibleValue;
use clap::{Arg, Command, CommandFactory};

use super::Arguments;

const INTRODUCTION: &str = "\
# Command reference

Each `bireme` command has a page, which includes its subcommands. `bireme COMMAND --help` prints the same information in a terminal.
Every command also accepts `--help` and `--version`. A flag takes precedence over its environment variable.
For the keys of the configuration file, see [Configuration](../configuration.md).

<!-- Generated from control/cli/src/arguments.rs. To update: UPDATE_EXPECT=1 cargo xtask test -p cli command_reference -->
";

/// Beginning of a default that a help text states itself, because clap does not know it.
const STATED_DEFAULT: &str = " [default: ";

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands");

#[test]
fn command_reference_is_up_to_date() {
    let pages = pages();
    for (name, text) in &pages {
        expect_test::expect_file![format!("{DIRECTORY}/{name}")].assert_eq(text);
    }

    for entry in std::fs::read_dir(DIRECTORY).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(pages.contains_key(&name), "{DIRECTORY}/{name} describes no command: delete it");
    }
}

/// Renders the index and one page for each top-level command, by file name.
fn pages() -> BTreeMap<String, String> {
    // Building fills in usage lines, and copies global options to the subcommands.
    let mut root = Arguments::command();
    root.build();

    let mut pages = BTreeMap::new();
    let mut index = format!("{INTRODUCTION}\n| Command | Description |\n| --- | --- |\n");
    for command in root.get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = format!("{} {}", root.get_name(), command.get_name());
        let file_name = format!("{}.md", command.get_name());
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        index += &row(&[format!("[{name}]({file_name})"), about]);

        let mut sections = vec![section(&name, command)];
        sections.extend(visible_commands(command, &name).iter().map(|(name, command)| section(name, command)));
        pages.insert(file_name, sections.join("\n"));
    }

    pages.insert("README.md".to_owned(), index);
    pages
}

/// Lists the visible commands below `parent` with their full names, each followed by its own subcommands.
fn visible_commands<'a>(parent: &'a Command, parent_name: &str) -> Vec<(String, &'a Command)> {
    let mut commands = Vec::new();
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = format!("{parent_name} {}", command.get_name());
        let subcommands = visible_commands(command, &name);
        commands.push((name, command));
        commands.extend(subcommands);
    }
    commands
}

/// Renders the heading, description, usage and arguments of one command.
fn section(name: &str, command: &Command) -> String {
    let level = "#".repeat(name.matches(' ').count().max(1));
    let mut blocks = vec![format!("{level} {name}")];

    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    blocks.extend(about.split("\n\n").map(sentence));

    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    blocks.push(format!("```text\n{}\n```", usage.join("\n")));

    blocks.extend(command.get_visible_aliases().map(|alias| format!("Alias: `{alias}`.")));

    let is_listed =
        |argument: &&Arg| !argument.is_hide_set() && !["help", "version"].contains(&argument.get_id().as_str());
    let arguments =
        command.get_positionals().chain(command.get_arguments().filter(|argument| !argument.is_positional()));
    let rows: String = arguments.filter(is_listed).map(argument_row).collect();
    if !rows.is_empty() {
        blocks.push(format!("| Argument | Description | Default |\n| --- | --- | --- |\n{}", rows.trim_end()));
    }

    format!("{}\n", blocks.join("\n\n"))
}

/// Renders the table row of an argument or option.
fn argument_row(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();

    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let stated = help.strip_suffix(']').and_then(|help| help.split_once(STATED_DEFAULT));
    let mut description = vec![sentence(stated.map_or(help.as_str(), |(help, _)| help))];
    description.extend(possible_values(argument));
    description.extend(argument.get_env().map(|name| format!("Environment variable: `{}`.", name.to_string_lossy())));

    let default = match (stated, argument.get_default_values().first()) {
        _ if argument.is_required_set() => "required".to_owned(),
        (Some((_, default)), _) => default.to_owned(),
        // clap gives every switch the default `false`, which is not worth listing.
        (None, Some(default)) if argument.get_action().takes_values() => format!("`{}`", default.to_string_lossy()),
        (None, _) => String::new(),
    };

    row(&[format!("{short}`{argument}`"), description.join(" "), default])
}

/// Lists the values that an argument accepts, if they are fixed.
fn possible_values(argument: &Arg) -> Option<String> {
    let describe = |value: &PossibleValue| {
        let name = value.get_name();
        match value.get_help().map(ToString::to_string).filter(|help| !help.eq_ignore_ascii_case(name)) {
            Some(help) => format!("`{name}` ({help})"),
            None => format!("`{name}`"),
        }
    };

    let values: Vec<String> = argument.get_possible_values().iter().map(describe).collect();
    (!values.is_empty()).then(|| format!("Values: {}.", values.join(", ")))
}

/// Ends a text with a period, which short help texts do not have.
fn sentence(text: &str) -> String {
    format!("{}.", text.trim().trim_end_matches('.'))
}

fn row(cells: &[String]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | "))
}

#[test]
fn a_section_shows_usage_defaults_values_and_environment_variables() {
    let mut command = Command::new("tool")
        .about("Do something")
        .arg(Arg::new("dir").long("dir").value_name("DIR").env("TOOL_DIR").help("Directory [default: `/tmp`]"))
        .arg(Arg::new("format").short('f').long("format").value_parser(["a", "b"]).default_value("a").help("Format"))
        .arg(Arg::new("quiet").long("quiet").action(clap::ArgAction::SetTrue).help("Print nothing"))
        .arg(Arg::new("secret").long("secret").hide(true))
        .arg(Arg::new("FILE").required(true).help("Input"));
    command.build();

    expect_test::expect![[r#"
        # tool

        Do something.

        ```text
        tool [OPTIONS] <FILE>
        ```

        | Argument | Description | Default |
        | --- | --- | --- |
        | `<FILE>` | Input. | required |
        | `--dir <DIR>` | Directory. Environment variable: `TOOL_DIR`. | `/tmp` |
        | `-f`, `--format <format>` | Format. Values: `a`, `b`. | `a` |
        | `--quiet` | Print nothing. |  |
    "#]]
    .assert_eq(&section("tool", &command));
}
