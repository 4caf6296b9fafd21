//! Follows `docs/start/tutorial.md` as a reader does. The page obeys these conventions:
//!
//! - In a `console` block, a line that begins with `$ ` is a command, which must succeed. The lines below it are its
//!   whole output. If there are none, the output is not checked.
//! - In output, `...` stands for any text within a line, or for any number of lines if it is a line of its own. The
//!   amount of space between words does not matter.
//! - Commands that only read ([`READ_ONLY`]) are repeated until they print that output, and the output of a background
//!   job is awaited.
//! - Every other block is a file. Its name is the last code span in the line before the block.

use nix::sched::{CloneFlags, unshare};

use super::markdown::{code_blocks, code_spans};
use super::shell::Shell;
use crate::support::netns::Netns;
use crate::support::wait::{self, LIMIT};
use crate::support::{repository, rootless};

const PAGE: &str = "docs/start/tutorial.md";
const PROMPT: &str = "$ ";
const WILDCARD: &str = "...";
/// Beginnings of the commands that can be repeated.
const READ_ONLY: [&str; 5] = ["curl ", "kubectl describe ", "kubectl exec ", "kubectl get ", "kubectl logs "];
/// Command that shows the state of the cluster after a failure.
const DIAGNOSIS: &str = "kubectl describe pods --request-timeout=20s; tail -n 40 $TMPDIR/bireme-*/*.log";

/// A command of the page, with the output that the page shows.
#[derive(Debug)]
struct Step<'a> {
    line: usize,
    command: &'a str,
    expected: Vec<&'a str>,
}

#[test]
fn every_command_of_the_tutorial_prints_what_the_page_shows() {
    unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace needs root");
    Netns::of_thread().run("ip link set lo up");
    let page = std::fs::read_to_string(repository(PAGE)).unwrap();
    let page = if rootless::user().is_some() { for_ordinary_user(&page) } else { page };
    let blocks = code_blocks(&page);
    assert!(blocks.iter().any(|block| block.info == "console"), "{PAGE} has no commands");

    let mut shell = Shell::start();
    for block in &blocks {
        if block.info == "console" {
            steps(&block.text, block.line + 1).iter().for_each(|step| follow(&mut shell, step));
        } else {
            let name = code_spans(block.introduction).last().filter(|name| !name.contains(' '));
            let name = name.unwrap_or_else(|| panic!("{PAGE}:{}: name the file in the line before it", block.line));
            shell.save(name, &block.text);
        }
    }

    assert_eq!(shell.remaining_processes(), Vec::<String>::new(), "the tutorial leaves processes behind");
}

/// Applies the changes that the page describes for rootless mode.
fn for_ordinary_user(page: &str) -> String {
    page.replace("$ bireme up ", "$ bireme up --rootless ").replace("localhost", "localhost:8080")
}

/// Splits the text of a `console` block into commands.
fn steps(text: &str, first_line: usize) -> Vec<Step<'_>> {
    let mut steps: Vec<Step<'_>> = Vec::new();
    for (text, line) in text.lines().zip(first_line..) {
        match (text.strip_prefix(PROMPT), steps.last_mut()) {
            (Some(command), _) => steps.push(Step { line, command, expected: Vec::new() }),
            (None, Some(step)) => step.expected.push(text),
            (None, None) => panic!("{PAGE}:{line}: a command must begin with {PROMPT:?}"),
        }
    }
    steps
}

/// Runs a command and checks its output.
fn follow(shell: &mut Shell, step: &Step<'_>) {
    let Step { line, command, expected } = step;
    let is_expected = |shell: &Shell| expected.is_empty() || output_matches(expected, &shell.output());

    let passed = if READ_ONLY.iter().any(|beginning| command.starts_with(beginning)) {
        wait::poll(LIMIT, || (shell.run(command) && is_expected(shell)).then_some(())).is_some()
    } else if command.ends_with('&') {
        shell.run(command) && wait::poll(LIMIT, || is_expected(shell).then_some(())).is_some()
    } else {
        shell.run(command) && is_expected(shell)
    };

    if !passed {
        let (expected, output) = (expected.join("\n"), shell.output());
        shell.run(DIAGNOSIS);
        let state = shell.output();
        panic!("{PAGE}:{line}: `{command}` failed\n--- page\n{expected}\n--- output\n{output}--- cluster\n{state}");
    }
}

fn output_matches(expected: &[&str], output: &str) -> bool {
    let lines: Vec<&str> = output.lines().collect();
    sequence_matches(expected, &lines, &|line| line.trim() == WILDCARD, &|pattern, line| line_matches(pattern, line))
}

fn line_matches(pattern: &str, line: &str) -> bool {
    let letters = |text: &str| {
        let words: Vec<&str> = text.split_whitespace().collect();
        words.join(" ").replace(WILDCARD, "\0").into_bytes()
    };
    sequence_matches(&letters(pattern), &letters(line), &|letter| *letter == 0, &u8::eq)
}

/// Whether `items` match a pattern in which a wildcard stands for any number of items.
fn sequence_matches<T>(
    pattern: &[T],
    items: &[T],
    is_wildcard: &impl Fn(&T) -> bool,
    item_matches: &impl Fn(&T, &T) -> bool,
) -> bool {
    let Some((first, rest)) = pattern.split_first() else { return items.is_empty() };
    let rest_matches = |skipped: usize| sequence_matches(rest, &items[skipped..], is_wildcard, item_matches);
    if is_wildcard(first) {
        (0..=items.len()).any(rest_matches)
    } else {
        items.first().is_some_and(|item| item_matches(first, item)) && rest_matches(1)
    }
}

#[test]
fn only_wildcards_and_spacing_may_differ() {
    let expected = ["...", "web-...  2/2  Running  ...", "done"];
    assert!(output_matches(&expected, "web-abc 2/2    Running 5s\ndone\n"));
    assert!(output_matches(&expected, "one\ntwo\nweb-abc 2/2 Running 5s\ndone\n"));
    assert!(!output_matches(&expected, "web-abc 1/2 Running 5s\ndone\n"));
    assert!(!output_matches(&expected, "web-abc 2/2 Running 5s\ndone\nmore\n"));
    assert!(!output_matches(&expected, "web-abc\n2/2 Running 5s\ndone\n"));
}
