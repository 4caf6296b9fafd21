//! The arguments of `RUN`.

use super::flags::Flags;
use super::here_documents::{self, HereDocument};
use super::instruction::CommandLine;
use crate::error::{Error, ErrorKind, Result};
use crate::plan::Network;
use crate::wildcard::skip;

/// `RUN`.
#[derive(Clone, Debug)]
pub(crate) struct RunCommand {
    pub(crate) program: Program,
    pub(crate) mounts: Vec<MountFlag>,
    pub(crate) network: Option<Network>,
    pub(crate) is_privileged: bool,
}

/// The thing to run.
#[derive(Clone, Debug)]
pub(crate) enum Program {
    /// A command, including the here-documents that the shell passes to it.
    Command(CommandLine),
    /// A here-document on its own.
    Script(HereDocument),
}

/// The value of a `--mount`. Its options are only checked when their variables are known.
#[derive(Clone, Debug)]
pub(crate) struct MountFlag {
    /// Lower-case keys with their values.
    pub(crate) options: Vec<(String, Option<String>)>,
}

impl RunCommand {
    pub(super) fn parse(flags: &mut Flags, arguments: &str, mut documents: Vec<HereDocument>) -> Result<Self> {
        if flags.contains("device") {
            return Err(Error::new(
                ErrorKind::Unsupported,
                "RUN --device is not supported: builds cannot use CDI devices",
            ));
        }
        let mounts = flags.strings("mount")?.iter().map(|value| MountFlag::parse(value)).collect::<Result<_>>()?;
        let network = match flags.string("network")?.as_deref() {
            None | Some("default") => None,
            Some("none") => Some(Network::None),
            Some("host") => Some(Network::Host),
            Some(other) => {
                return Err(Error::invalid(format!("invalid network mode {other:?}: use default, none or host")));
            }
        };
        let is_privileged = match flags.string("security")?.as_deref() {
            None | Some("sandbox") => false,
            Some("insecure") => true,
            Some(other) => {
                return Err(Error::invalid(format!("security {other:?} is not valid: use sandbox or insecure")));
            }
        };

        let program = match CommandLine::parse(arguments)? {
            CommandLine::Exec(argv) if argv.is_empty() => {
                return Err(Error::invalid("RUN requires at least one argument"));
            }
            CommandLine::Shell(text) if documents.len() == 1 && HereDocument::parse(&text).is_some() => {
                Program::Script(documents.remove(0))
            }
            CommandLine::Shell(text) => Program::Command(CommandLine::Shell(here_documents::append(&text, &documents))),
            exec @ CommandLine::Exec(_) => Program::Command(exec),
        };
        Ok(Self { program, mounts, network, is_privileged })
    }
}

impl MountFlag {
    fn parse(value: &str) -> Result<Self> {
        let fields =
            split_csv(value).ok_or_else(|| Error::invalid(format!("missing closing quote in mount {value:?}")))?;
        let parse_option = |field: &String| match field.split_once('=') {
            Some((key, value)) => (key.to_ascii_lowercase(), Some(value.to_owned())),
            None => (field.to_ascii_lowercase(), None),
        };
        Ok(Self { options: fields.iter().map(parse_option).collect() })
    }

    /// The stage, image or context that the mount takes its files from.
    pub(crate) fn origin(&self) -> Option<&str> {
        self.options.iter().rfind(|(key, _)| key == "from")?.1.as_deref().filter(|name| !name.is_empty())
    }
}

/// Splits one record of CSV. Returns `None` if a quote is not closed.
fn split_csv(record: &str) -> Option<Vec<String>> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut is_quoted = false;
    let mut rest = record.chars();
    while let Some(character) = rest.next() {
        match character {
            '"' if is_quoted && skip(&mut rest, '"') => field.push('"'),
            '"' if is_quoted || field.is_empty() => is_quoted = !is_quoted,
            ',' if !is_quoted => fields.push(std::mem::take(&mut field)),
            _ => field.push(character),
        }
    }
    fields.push(field);
    (!is_quoted).then_some(fields)
}
