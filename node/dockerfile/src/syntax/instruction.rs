//! Instructions, and the parsers of those with simple arguments.

use super::copy::CopyCommand;
use super::flags::Flags;
use super::healthcheck::Healthcheck;
use super::here_documents::{self, HereDocument};
use super::run::RunCommand;
use super::statements::Statement;
use super::words;
use crate::error::{Error, Result};
use crate::plan::Lines;

const KEYWORDS: [&str; 18] = [
    "ADD",
    "ARG",
    "CMD",
    "COPY",
    "ENTRYPOINT",
    "ENV",
    "EXPOSE",
    "FROM",
    "HEALTHCHECK",
    "LABEL",
    "MAINTAINER",
    "ONBUILD",
    "RUN",
    "SHELL",
    "STOPSIGNAL",
    "USER",
    "VOLUME",
    "WORKDIR",
];

/// An instruction with its source.
#[derive(Clone, Debug)]
pub(crate) struct Instruction {
    /// The statement as it was written, without the content of here-documents.
    pub(crate) text: String,
    pub(crate) lines: Lines,
    pub(crate) command: Command,
}

/// The meaning of an instruction. Strings still have their variables, quotes and escapes.
#[derive(Clone, Debug)]
pub(crate) enum Command {
    From(FromCommand),
    /// Names with their defaults.
    Arg(Vec<(String, Option<String>)>),
    Env(Assignments),
    Label(Assignments),
    Run(RunCommand),
    /// `COPY` or `ADD`.
    Copy(Box<CopyCommand>),
    Cmd(CommandLine),
    Entrypoint(CommandLine),
    Shell(Vec<String>),
    Healthcheck(Healthcheck),
    Expose(Vec<String>),
    Volume(Vec<String>),
    User(String),
    Workdir(String),
    StopSignal(String),
    Maintainer(String),
    /// The trigger in the form that image configs store.
    Onbuild(String),
}

/// The arguments of `FROM`.
#[derive(Clone, Debug)]
pub(crate) struct FromCommand {
    pub(crate) base: String,
    pub(crate) platform: Option<String>,
    /// The name after `AS`, in lower case.
    pub(crate) name: Option<String>,
}

/// The arguments of `ENV` or `LABEL`.
#[derive(Clone, Debug)]
pub(crate) struct Assignments {
    pub(crate) pairs: Vec<(String, String)>,
    /// Whether it has the form `key value`, without an equals sign.
    pub(crate) is_legacy: bool,
}

/// A command in one of its two forms.
#[derive(Clone, Debug)]
pub(crate) enum CommandLine {
    /// A JSON array of the program and its arguments.
    Exec(Vec<String>),
    /// A text for the shell.
    Shell(String),
}

impl Instruction {
    pub(super) fn parse(statement: Statement, escape: char) -> Result<Self> {
        let Statement { text, lines, documents } = statement;
        let (written_keyword, arguments) = words::split_first(&text);
        let keyword = written_keyword.to_ascii_uppercase();
        if !KEYWORDS.contains(&keyword.as_str()) {
            // Escaping reveals invisible characters, such as the no-break spaces of text copied from a web page.
            let message = format!("unknown instruction: {}", written_keyword.escape_debug());
            return Err(Error::invalid(message).suggest(&keyword, KEYWORDS));
        }

        let (mut flags, arguments) = Flags::split(arguments, escape)?;
        let required = |count: &str| match arguments {
            "" => Err(Error::invalid(format!("{keyword} requires {count} argument"))),
            _ => Ok(arguments),
        };
        let single = || required("exactly one").map(str::to_owned);
        let several = || required("at least one");
        let command = match keyword.as_str() {
            "FROM" => Command::From(FromCommand::parse(&mut flags, arguments)?),
            "ARG" => Command::Arg(parse_declarations(several()?, escape)?),
            "ENV" => Command::Env(Assignments::parse(&keyword, several()?, escape)?),
            "LABEL" => Command::Label(Assignments::parse(&keyword, several()?, escape)?),
            "RUN" => Command::Run(RunCommand::parse(&mut flags, arguments, documents)?),
            "COPY" | "ADD" => Command::Copy(Box::new(CopyCommand::parse(&keyword, &mut flags, arguments, documents)?)),
            "CMD" => Command::Cmd(CommandLine::parse(arguments)?),
            "ENTRYPOINT" => Command::Entrypoint(CommandLine::parse(arguments)?),
            "SHELL" => Command::Shell(parse_shell(several()?)?),
            "HEALTHCHECK" => Command::Healthcheck(Healthcheck::parse(&mut flags, several()?)?),
            "EXPOSE" => Command::Expose(words::split_plain(several()?)),
            "VOLUME" => Command::Volume(parse_volumes(arguments)?),
            "USER" => Command::User(single()?),
            "WORKDIR" => Command::Workdir(single()?),
            "STOPSIGNAL" => Command::StopSignal(single()?),
            "MAINTAINER" => Command::Maintainer(single()?),
            _ => Command::Onbuild(parse_onbuild(several()?, &documents)?),
        };
        flags.finish()?;
        Ok(Self { text, lines, command })
    }

    /// The keyword as it was written.
    pub(crate) fn keyword(&self) -> &str {
        words::split_first(&self.text).0
    }

    /// The statement with its keyword in upper case.
    pub(crate) fn canonical_text(&self) -> String {
        let (keyword, rest) = self.text.split_at(self.keyword().len());
        keyword.to_ascii_uppercase() + rest
    }
}

impl FromCommand {
    fn parse(flags: &mut Flags, arguments: &str) -> Result<Self> {
        let platform = flags.string("platform")?;
        let (base, name) = match &words::split_plain(arguments)[..] {
            [base] => (base.clone(), None),
            [base, keyword, name] if keyword.eq_ignore_ascii_case("AS") => {
                (base.clone(), Some(parse_stage_name(name)?))
            }
            _ => return Err(Error::invalid("FROM requires either one or three arguments")),
        };
        Ok(Self { base, platform, name })
    }
}

fn parse_stage_name(name: &str) -> Result<String> {
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if !is_valid {
        return Err(Error::invalid(format!(
            "invalid name for build stage: {name:?}, name can't start with a number or contain symbols"
        )));
    }
    Ok(name.to_ascii_lowercase())
}

impl Assignments {
    fn parse(keyword: &str, arguments: &str, escape: char) -> Result<Self> {
        let words = words::split_quoted(arguments, escape);
        if words.first().is_some_and(|first| !first.contains('=')) {
            return match words::split_first(arguments) {
                (_, "") => Err(Error::invalid(format!("{keyword} must have two arguments"))),
                (key, value) => Ok(Self { pairs: vec![(key.to_owned(), value.to_owned())], is_legacy: true }),
            };
        }

        let parse_pair = |word: &str| match word.split_once('=') {
            Some(("", _)) => Err(Error::invalid(format!("{keyword} names can not be blank"))),
            Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
            None => {
                Err(Error::invalid(format!("Syntax error - can't find = in {word:?}. Must be of the form: name=value")))
            }
        };
        Ok(Self { pairs: words.into_iter().map(parse_pair).collect::<Result<_>>()?, is_legacy: false })
    }
}

impl CommandLine {
    pub(super) fn parse(arguments: &str) -> Result<Self> {
        Ok(words::parse_json(arguments)?.map_or_else(|| Self::Shell(arguments.to_owned()), Self::Exec))
    }
}

fn parse_declarations(arguments: &str, escape: char) -> Result<Vec<(String, Option<String>)>> {
    let parse = |word: &str| match word.split_once('=') {
        Some(("", _)) => Err(Error::invalid("ARG names can not be blank")),
        Some((name, default)) => Ok((name.to_owned(), Some(default.to_owned()))),
        None => Ok((word.to_owned(), None)),
    };
    words::split_quoted(arguments, escape).into_iter().map(parse).collect()
}

fn parse_shell(arguments: &str) -> Result<Vec<String>> {
    match words::parse_json(arguments)? {
        Some(shell) if shell.is_empty() => Err(Error::invalid("SHELL requires at least one argument")),
        Some(shell) => Ok(shell),
        None => Err(Error::invalid("SHELL requires the arguments to be in JSON form")),
    }
}

fn parse_volumes(arguments: &str) -> Result<Vec<String>> {
    let volumes = words::parse_list(arguments)?;
    if volumes.is_empty() {
        return Err(Error::invalid("VOLUME requires at least one argument"));
    }
    Ok(volumes.iter().map(|volume| volume.trim().to_owned()).collect())
}

fn parse_onbuild(trigger: &str, documents: &[HereDocument]) -> Result<String> {
    match words::split_first(trigger).0.to_ascii_uppercase().as_str() {
        "ONBUILD" => Err(Error::invalid("Chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed")),
        keyword @ ("FROM" | "MAINTAINER") => {
            Err(Error::invalid(format!("{keyword} isn't allowed as an ONBUILD trigger")))
        }
        _ => Ok(here_documents::append(trigger, documents)),
    }
}
