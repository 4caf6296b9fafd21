//! Checks in shell scripts must be able to fail.

use super::check;
use super::files::{File, texts};

/// Words after which a command begins.
const BEFORE_COMMAND: [&str; 7] = ["&&", "||", "{", "(", "then", "else", "do"];
/// Words that begin a condition, which lasts until `then` or `do`.
const CONDITIONS: [&str; 4] = ["if", "elif", "while", "until"];

/// Scripts without `set -e` count too, since many get it from a prelude or from the test that runs them.
#[test]
fn the_status_of_a_negated_command_is_used() {
    let has_shebang =
        |text: &str| text.lines().next().is_some_and(|line| line.starts_with("#!/") && line.contains("sh"));
    let scripts: Vec<&File> =
        texts().iter().filter(|file| file.path.ends_with(".sh") || has_shebang(&file.text)).collect();
    assert!(!scripts.is_empty());

    let mut findings = Vec::new();
    for File { path, text, .. } in scripts {
        for line in ignored_negations(text) {
            findings.push(format!("{path}:{line}: `set -e` ignores `! command`: add `|| fail MESSAGE` or `|| exit 1`"));
        }
    }
    check(findings);
}

/// Returns the numbers of the lines with a `! command` that is neither in a condition nor followed by `||`.
fn ignored_negations(script: &str) -> Vec<usize> {
    let mut found = Vec::new();
    let mut negation = None;
    let (mut at_command, mut in_condition, mut in_test) = (true, false, false);
    for (line, number) in script.lines().zip(1..) {
        let code = unquoted(line).replace(';', " ; ").replace('(', " ( ").replace(')', " ) ");
        let mut words: Vec<&str> = code.split_whitespace().collect();
        match words.last() {
            Some(&"\\") => drop(words.pop()),
            Some(&("&&" | "||" | "|")) => {}
            _ => words.push(";"),
        }

        for word in words {
            match word {
                "[[" | "]]" => in_test = word == "[[",
                "!" if at_command && !in_condition && !in_test => negation = Some(number),
                "||" => negation = None,
                ";" => found.extend(negation.take()),
                "then" | "do" if at_command => in_condition = false,
                _ => in_condition |= at_command && CONDITIONS.contains(&word),
            }
            // A parenthesis also ends a pattern of `case`.
            at_command = matches!(word, ";" | ")") || BEFORE_COMMAND.contains(&word);
        }
        // A condition in another language, such as that of an embedded awk program, has no `then`.
        in_condition &= code.trim_end().ends_with(['\\', '&', '|']);
    }
    found
}

/// Returns a line without its comment, and with `_` for each quoted or escaped character.
fn unquoted(line: &str) -> String {
    let mut code = String::new();
    let mut quote = None;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (None, '#') if code.is_empty() || code.ends_with(char::is_whitespace) => break,
            (None | Some('"'), '\\') => code.push(characters.next().map_or('\\', |_| '_')),
            (None, '"' | '\'') => quote = Some(character),
            (None, _) => code.push(character),
            (Some(end), _) => {
                quote = quote.filter(|_| character != end);
                code.push('_');
            }
        }
    }
    code
}

#[test]
fn only_negations_that_cannot_fail_are_found() {
    for ignored in [
        "! a",
        "kill $!; ! wait $!",
        "a && ! b",
        "! a && b",
        "! a | b",
        "! a; b || c",
        "! grep '||' file # || fail",
        "if a; then ! b; fi",
        "for a in b; do ! c; done",
        "f() { ! a; b; }",
        "case $a in b) ! c ;; esac",
    ] {
        assert_eq!(ignored_negations(&format!("set -e\n{ignored}\n")), [2], "{ignored}");
    }
    for used in [
        "! a || fail",
        "! a=$(b) && c || fail",
        "! a \\\n || fail",
        "! a ||\n fail",
        "if ! a; then b; fi",
        "while a &&\n ! b; do c; done",
        "[ ! -e a ]",
        "[[ -e a && ! -e b ]]",
        "find . ! -type d",
        "sh -c '! a'",
        "# ! a",
    ] {
        assert!(ignored_negations(used).is_empty(), "{used}");
    }
}
