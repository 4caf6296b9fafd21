//! File commands for Wasm containers, which have no programs: enough to list directories, and for `kubectl cp`. The
//! worker runs them itself, so that they have exactly the guest's access.

mod archive;
mod list;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::fd::OwnedFd;

use nix::sys::stat::SFlag;
use tar::Builder;
use wasm_host::files::{GuestFiles, ResolvedPath, absolute, file_type};
use wasm_types::Preopen;

use list::ListOptions;

/// Supported commands, for messages.
pub(super) const COMMANDS: &str = "ls, cat, test -d|-e|-f and tar";
/// Exit code for invalid arguments.
const CODE_USAGE: i32 = 2;

/// File command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FileCommand {
    List { options: ListOptions, paths: Vec<String> },
    Print { paths: Vec<String> },
    Test { condition: char, path: String },
    Pack { paths: Vec<String> },
    Unpack { directory: String },
}

/// Parses a command. Returns `None` if it is no file command, and an error for unsupported arguments.
pub(super) fn parse(command: &[String]) -> Option<Result<FileCommand, String>> {
    let arguments: Vec<&str> = command.iter().map(String::as_str).collect();
    let (program, arguments) = arguments.split_first()?;
    match *program {
        "ls" => Some(parse_list(arguments)),
        "cat" if arguments.is_empty() => Some(Err("cat: missing file operand".to_owned())),
        "cat" => Some(Ok(FileCommand::Print { paths: to_strings(arguments) })),
        "test" => Some(match arguments {
            ["-d", path] => Ok(FileCommand::Test { condition: 'd', path: (*path).to_owned() }),
            ["-e", path] => Ok(FileCommand::Test { condition: 'e', path: (*path).to_owned() }),
            ["-f", path] => Ok(FileCommand::Test { condition: 'f', path: (*path).to_owned() }),
            _ => Err("test: only -d, -e and -f with one path are supported".to_owned()),
        }),
        "tar" => Some(parse_tar(arguments)),
        _ => None,
    }
}

fn to_strings(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn parse_list(words: &[&str]) -> Result<FileCommand, String> {
    let (options, paths): (Vec<&str>, Vec<&str>) =
        words.iter().partition(|word| word.starts_with('-') && word.len() > 1);
    let mut list_options = ListOptions::default();
    for letter in options.iter().flat_map(|option| option.chars().skip(1)) {
        match letter {
            'l' => list_options.long = true,
            'a' | 'A' => list_options.all = true,
            'd' => list_options.directory = true,
            '1' => {}
            other => return Err(format!("ls: -{other} is not supported, only -l, -a, -d and -1")),
        }
    }
    Ok(FileCommand::List {
        options: list_options,
        paths: if paths.is_empty() { vec!["/".to_owned()] } else { to_strings(&paths) },
    })
}

/// Parses the forms of `kubectl cp`: `tar cf - PATH…` and `tar -xmf - -C DIRECTORY`, the latter also with
/// `--no-same-owner`.
fn parse_tar(words: &[&str]) -> Result<FileCommand, String> {
    let unsupported = || "tar: only `tar cf - PATH…` and `tar xf - -C DIRECTORY` are supported".to_owned();
    let words: Vec<&str> = words.iter().copied().filter(|word| !word.starts_with("--no-same-")).collect();
    let ["-" | "/dev/stdout" | "/dev/stdin", rest @ ..] = words.get(1..).unwrap_or_default() else {
        return Err(unsupported());
    };
    match (words[0].trim_start_matches('-'), rest) {
        ("cf", [_, ..]) => Ok(FileCommand::Pack { paths: to_strings(rest) }),
        ("xf" | "xmf", ["-C", directory]) => Ok(FileCommand::Unpack { directory: (*directory).to_owned() }),
        ("xf" | "xmf", []) => Ok(FileCommand::Unpack { directory: "/".to_owned() }),
        _ => Err(unsupported()),
    }
}

/// Runs a command with its standard input, output and error, and returns the exit code. Blocks.
pub(super) fn run(command: Result<FileCommand, String>, preopens: &[Preopen], streams: [OwnedFd; 3]) -> i32 {
    let [stdin, stdout, stderr] = streams.map(File::from);
    let mut errors = Vec::new();
    let files = GuestFiles(preopens);
    let code = match command {
        Err(message) => {
            errors.push(message);
            CODE_USAGE
        }
        Ok(FileCommand::Test { condition, path }) => i32::from(!test_path(&files, condition, &path)),
        Ok(command) => {
            let result = execute(&files, command, stdin, BufWriter::new(stdout), &mut errors);
            errors.extend(result.err().map(|error| error.to_string()));
            i32::from(!errors.is_empty())
        }
    };
    for error in errors {
        // The client may have disconnected.
        writeln!(&stderr, "{error}").unwrap_or_default();
    }
    code
}

fn test_path(files: &GuestFiles<'_>, condition: char, path: &str) -> bool {
    match files.resolve(path) {
        Err(_) => false,
        Ok(ResolvedPath::AbovePreopens(_)) => condition != 'f',
        Ok(ResolvedPath::InPreopen(guest_path)) => guest_path.stat(true).is_ok_and(|stat| match condition {
            'd' => file_type(&stat) == SFlag::S_IFDIR,
            'f' => file_type(&stat) == SFlag::S_IFREG,
            _ => true,
        }),
    }
}

fn execute(
    files: &GuestFiles<'_>,
    command: FileCommand,
    stdin: File,
    mut out: BufWriter<File>,
    errors: &mut archive::ErrorMessages,
) -> io::Result<()> {
    let describe = |program: &str, path: &str, error: &io::Error| format!("{program}: {path}: {}", error_text(error));
    match command {
        FileCommand::Test { .. } => {}
        FileCommand::List { options, paths } => {
            for path in &paths {
                if paths.len() > 1 && !options.directory {
                    writeln!(out, "{path}:")?;
                }
                let result = files.resolve(path).and_then(|resolved| list::list(&resolved, path, options, &mut out));
                errors.extend(result.err().map(|error| describe("ls", path, &error)));
            }
        }
        FileCommand::Print { paths } => {
            for path in &paths {
                let file = files.resolve(path).and_then(|resolved| match resolved {
                    ResolvedPath::InPreopen(guest_path) => guest_path.open_file(),
                    ResolvedPath::AbovePreopens(_) => Err(io::ErrorKind::IsADirectory.into()),
                });
                let result = file.and_then(|mut file| io::copy(&mut file, &mut out));
                errors.extend(result.err().map(|error| describe("cat", path, &error)));
            }
        }
        FileCommand::Pack { paths } => {
            let mut archive = Builder::new(out);
            for path in &paths {
                let result = pack_path(files, path, &mut archive, errors);
                errors.extend(result.err().map(|error| describe("tar", path, &error)));
            }
            out = archive.into_inner()?;
        }
        FileCommand::Unpack { directory } => {
            let result = files.resolve(&directory).and_then(|resolved| match resolved {
                ResolvedPath::InPreopen(guest_path) => archive::unpack(&guest_path, stdin, errors),
                ResolvedPath::AbovePreopens(_) => Err(io::ErrorKind::ReadOnlyFilesystem.into()),
            });
            errors.extend(result.err().map(|error| describe("tar", &directory, &error)));
        }
    }
    out.flush()
}

/// Adds a path to an archive. Names have no leading `/`, as with GNU tar.
fn pack_path(
    files: &GuestFiles<'_>,
    path: &str,
    archive: &mut Builder<impl Write>,
    errors: &mut archive::ErrorMessages,
) -> io::Result<()> {
    match files.resolve(path)? {
        ResolvedPath::InPreopen(guest_path) => {
            let name = absolute(path);
            let name = name.strip_prefix("/").unwrap_or(&name);
            let name = if name.as_os_str().is_empty() { ".".as_ref() } else { name };
            archive::pack(guest_path, name.to_owned(), archive, errors)
        }
        ResolvedPath::AbovePreopens(names) => {
            names.iter().try_for_each(|name| pack_path(files, &format!("{path}/{name}"), archive, errors))
        }
    }
}

/// Returns the usual text of an error.
fn error_text(error: &io::Error) -> String {
    match error.raw_os_error() {
        // A symbolic link leads out of the guest's directories.
        Some(libc::EXDEV) => "leads out of the container's directories".to_owned(),
        Some(number) => nix::errno::Errno::from_raw(number).desc().to_owned(),
        None => error.to_string(),
    }
}
