//! Parser of transcripts: Markdown files with commands, their expected output, and the files that they read.
//!
//! A fenced block that starts with ` ```LANGUAGE NAME ` is a file. A block of `console` is a session:
//!
//! ```text
//! $ kubectl get configmap absent          a shell command; `> ` begins its further lines
//! ~ kubectl get pods -o name              one that is repeated until it prints what is expected
//! settings                                a line of standard output, see `expectation`
//! ! Error from server (NotFound): …       a line of standard error, after all lines of standard output
//! ? 1                                     the exit code, if it is not 0
//! ```
//!
//! A line for some versions of the client begins with their range: `{1.28-}` (and later), `{-1.30}` (and earlier),
//! `{1.28-1.30}`, `{1.20}`, `{none}`. A command needs a reason too: `{1.28-: the flag came with 1.24} $ …`.

use std::ops::RangeInclusive;

/// Major and minor version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version(pub(crate) u32, pub(crate) u32);

const FIRST: Version = Version(0, 0);
const LAST: Version = Version(u32::MAX, u32::MAX);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Transcript {
    pub(crate) files: Vec<File>,
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) text: String,
}

/// A command with its expected output and exit code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    /// Its line number in the transcript.
    pub(crate) line: usize,
    pub(crate) command: String,
    /// Whether it is run again while its output differs.
    pub(crate) is_repeated: bool,
    versions: Versions,
    stdout: Vec<Line>,
    stderr: Vec<Line>,
    pub(crate) code: i32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Line {
    versions: Versions,
    text: String,
}

/// Versions for which a line applies. An empty range is `{none}`.
type Versions = RangeInclusive<Version>;

impl Step {
    /// Whether the command is run with a version.
    pub(crate) fn is_for(&self, version: Version) -> bool {
        self.versions.contains(&version)
    }

    /// Expected standard output of a version.
    pub(crate) fn stdout(&self, version: Version) -> Vec<&str> {
        Line::of(&self.stdout, version)
    }

    /// Expected standard error of a version.
    pub(crate) fn stderr(&self, version: Version) -> Vec<&str> {
        Line::of(&self.stderr, version)
    }
}

impl Line {
    fn of(lines: &[Self], version: Version) -> Vec<&str> {
        lines.iter().filter(|line| line.versions.contains(&version)).map(|line| line.text.as_str()).collect()
    }
}

impl Transcript {
    /// Parses a transcript.
    ///
    /// # Errors
    /// If the text is not a valid transcript, with the line number and the reason.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut transcript = Self::default();
        let mut lines = text.lines().enumerate().map(|(index, line)| (index + 1, line));
        while let Some((start, line)) = lines.next() {
            let Some(info) = line.strip_prefix("```") else { continue };
            let mut block = lines.by_ref().take_while(|(_, line)| *line != "```");
            match info.split_once(' ') {
                None if info == "console" => {
                    for (number, line) in block {
                        transcript.parse_line(number, line).map_err(|error| format!("line {number}: {error}"))?;
                    }
                }
                Some((_, name)) => {
                    let text = block.by_ref().map(|(_, line)| format!("{line}\n")).collect();
                    transcript.files.push(File { name: name.into(), text });
                }
                None => return Err(format!("line {start}: expected `console`, or the language and name of a file")),
            }
        }
        if transcript.steps.is_empty() { Err("it contains no command".into()) } else { Ok(transcript) }
    }

    fn parse_line(&mut self, number: usize, line: &str) -> Result<(), String> {
        let (versions, reason, line) = split_condition(line)?;
        if let Some(command) = line.strip_prefix("$ ").or_else(|| line.strip_prefix("~ ")) {
            if versions != (FIRST..=LAST) && reason.is_empty() {
                return Err("a command for some versions needs a reason: {1.28-: reason}".into());
            }
            let (stdout, stderr, is_repeated) = (Vec::new(), Vec::new(), line.starts_with('~'));
            self.steps.push(Step {
                line: number,
                command: command.into(),
                is_repeated,
                versions,
                stdout,
                stderr,
                code: 0,
            });
            return Ok(());
        }
        let step = self.steps.last_mut().ok_or("a session begins with a command")?;
        if let Some(more) = line.strip_prefix("> ") {
            step.command.push('\n');
            step.command.push_str(more);
        } else if let Some(text) = line.strip_prefix("! ") {
            step.stderr.push(Line { versions, text: text.into() });
        } else if let Some(code) = line.strip_prefix("? ") {
            step.code = code.parse().map_err(|error| format!("exit code {code}: {error}"))?;
        } else {
            step.stdout.push(Line { versions, text: line.into() });
        }
        Ok(())
    }
}

/// Splits `{versions: reason} ` from the beginning of a line.
fn split_condition(line: &str) -> Result<(Versions, &str, &str), String> {
    let all = (FIRST..=LAST, "", line);
    // Output may begin with a brace too; a condition continues with a digit, a dash or `none`.
    let Some(inner) = line.strip_prefix('{') else { return Ok(all) };
    if !inner.starts_with(|letter: char| letter.is_ascii_digit() || letter == '-') && !inner.starts_with("none") {
        return Ok(all);
    }
    let (inside, rest) = inner.split_once('}').ok_or("a condition ends with `}`")?;
    let rest = rest.strip_prefix(' ').unwrap_or(rest);
    let (versions, reason) = inside.split_once(": ").unwrap_or((inside, ""));
    let (from, to) = match versions {
        "none" => (LAST, FIRST),
        _ => match versions.split_once('-') {
            Some((from, to)) => (parse_version(from, FIRST)?, parse_version(to, LAST)?),
            None => (parse_version(versions, FIRST)?, parse_version(versions, LAST)?),
        },
    };
    Ok((from..=to, reason, rest))
}

fn parse_version(text: &str, absent: Version) -> Result<Version, String> {
    if text.is_empty() {
        return Ok(absent);
    }
    let numbers = text.split_once('.').and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
    numbers.map(|(major, minor)| Version(major, minor)).ok_or_else(|| format!("{text} is not a version such as 1.28"))
}

#[test]
fn a_transcript_is_parsed() {
    let text = "# Title\n```yaml a.yaml\na: 1\n```\nProse.\n```console\n$ one \\\n> more\n{1.28-} new\n{-1.20} old\n{x}\n\
                {1.30: why} ~ two\n! wrong\n? 3\n```\n";
    let transcript = Transcript::parse(text).unwrap();
    assert_eq!(transcript.files, [File { name: "a.yaml".into(), text: "a: 1\n".into() }]);
    let [one, two] = &transcript.steps[..] else { panic!("{transcript:?}") };
    assert_eq!((one.command.as_str(), one.line), ("one \\\nmore", 7));
    assert!(two.is_repeated && !one.is_repeated);
    assert_eq!(one.stdout(Version(1, 20)), ["old", "{x}"]);
    assert_eq!(one.stdout(Version(1, 33)), ["new", "{x}"]);
    assert!(two.is_for(Version(1, 30)) && !two.is_for(Version(1, 28)) && !two.is_for(Version(1, 33)));
    assert_eq!((two.stderr(Version(1, 30)), two.code), (vec!["wrong"], 3));
}

#[test]
fn an_invalid_transcript_is_refused_with_its_line() {
    let session = |lines: &str| Transcript::parse(&format!("```console\n{lines}\n```\n")).unwrap_err();
    for (lines, error) in [
        ("{1.28-} $ ls", "line 2: a command for some versions needs"),
        ("output", "line 2: a session begins"),
        ("$ a\n? x", "line 3: exit code x"),
        ("$ a\n{1-} b", "line 3: 1 is not a version"),
        ("$ a\n{1.2", "line 3: a condition ends"),
    ] {
        assert!(session(lines).starts_with(error), "{lines}: {}", session(lines));
    }
    assert!(Transcript::parse("# nothing").is_err());
    assert!(Transcript::parse("```\n```\n").unwrap_err().starts_with("line 1: expected `console`"));
}
