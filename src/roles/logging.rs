//! Logs of the server and the node.
//!
//! A child writes its log to standard error, which is a pipe. The parent copies each line to the log file, which it
//! rotates, and to the journal. The child cannot do that itself: the server may not write to the data directory, and
//! panics and the messages of its own children do not pass through its logger.

mod filter;
mod log_file;

use std::io::{self, BufRead, BufReader, Read, Write};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::Context;
use api::quantity::Quantity;
use cli::output::escape;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::process::Command;

use log_file::LogFile;

/// Default size at which a log is rotated, in bytes.
const SIZE_DEFAULT: u64 = 20 << 20;
/// Default number of files of a log, including the current one.
const FILES_DEFAULT: u32 = 5;
/// Maximum number of files of a log. Each rotation renames them all.
const FILES_MAX: u32 = 100;
/// Longest line, in bytes. Longer ones are split.
const LINE_MAX: u64 = 256 << 10;
/// Longest wait for the last lines of a child.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Variable by which the parent tells a child to write JSON.
const JSON_VARIABLE: &str = "BIREME_INTERNAL_LOG_JSON";

/// Format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
enum LogFormat {
    #[default]
    Text,
    Json,
}

/// The section `logging` of the configuration file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct LoggingSection {
    #[serde(default)]
    format: LogFormat,
    max_size: Option<String>,
    max_files: Option<NonZeroU32>,
}

/// Validated settings of the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogSettings {
    format: LogFormat,
    size_max: u64,
    files_max: u32,
}

impl LogSettings {
    /// Validates the section, and fills in the defaults.
    pub(crate) fn resolve(section: Option<&LoggingSection>) -> anyhow::Result<Self> {
        let LoggingSection { format, max_size, max_files } = section.cloned().unwrap_or_default();
        let size = max_size.map(|text| {
            let bytes = text.parse::<Quantity>().ok().and_then(|quantity| u64::try_from(quantity.bytes()).ok());
            let bytes = bytes.filter(|bytes| *bytes > 0);
            bytes.with_context(|| format!("logging: maxSize: {text:?} is not a valid size: use a value such as 20Mi"))
        });
        let files_max = max_files.map_or(FILES_DEFAULT, NonZeroU32::get);
        anyhow::ensure!((2..=FILES_MAX).contains(&files_max), "logging: maxFiles: use a number from 2 to {FILES_MAX}");
        Ok(Self { format, size_max: size.transpose()?.unwrap_or(SIZE_DEFAULT), files_max })
    }
}

/// Sends the log of this process, a child, to standard error.
pub(crate) fn init() {
    let filter = filter::from_environment();
    // Errors of writing the log, for example after the parent was killed, are not reported: a report would end the process.
    let logs = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).log_internal_errors(false);
    let logs = logs.with_writer(|| EventWriter(io::stderr()));
    match std::env::var_os(JSON_VARIABLE) {
        Some(_) => logs.json().flatten_event(true).with_current_span(false).init(),
        None => logs.init(),
    }
}

/// Returns the environment variables with which another process logs as this one does.
pub(crate) fn environment() -> impl Iterator<Item = (String, String)> {
    let names = [filter::VARIABLE, JSON_VARIABLE];
    names.into_iter().filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?)))
}

/// Writes each event, which arrives in one call, as one line.
struct EventWriter<W>(W);

impl<W: Write> Write for EventWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        self.0.write_all(format!("{}\n", escape(text.trim_end_matches('\n'))).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// The destination of a child's log.
#[derive(Debug)]
pub(crate) struct ChildLog {
    path: PathBuf,
    /// `None` if the log is discarded.
    settings: Option<LogSettings>,
}

impl ChildLog {
    pub(crate) fn new(path: PathBuf, settings: LogSettings) -> Self {
        Self { path, settings: Some(settings) }
    }

    pub(crate) fn discarded() -> Self {
        Self { path: "/dev/null".into(), settings: None }
    }

    /// The path, for messages.
    pub(crate) fn display(&self) -> std::path::Display<'_> {
        self.path.display()
    }

    /// Connects the standard error of a command to the log.
    pub(crate) fn attach(&self, command: &mut Command) -> io::Result<Option<LogRelay>> {
        let Some(settings) = self.settings else {
            command.stderr(Stdio::null());
            return Ok(None);
        };

        let file = LogFile::open(std::path::absolute(&self.path)?, settings.size_max, settings.files_max)?;
        let component = self.path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let journal = is_stderr_the_journal().then(io::stderr);
        let (reader, writer) = io::pipe()?;
        let (running, ended) = mpsc::channel();
        std::thread::Builder::new().name(format!("{component} log")).spawn(move || {
            relay(BufReader::new(reader), file, journal, &component, settings.format);
            drop(running);
        })?;

        command.stderr(writer);
        match settings.format {
            LogFormat::Json => command.env(JSON_VARIABLE, "1"),
            LogFormat::Text => command.env_remove(JSON_VARIABLE),
        };
        Ok(Some(LogRelay(ended)))
    }
}

/// The thread that copies a child's log. Dropping this waits for the child's last lines, which say why it stopped.
#[derive(Debug)]
pub(crate) struct LogRelay(mpsc::Receiver<()>);

impl Drop for LogRelay {
    fn drop(&mut self) {
        // Nothing is sent: the channel closes when the thread ends.
        self.0.recv_timeout(DRAIN_TIMEOUT).unwrap_or_default();
    }
}

/// Whether standard error is connected to the journal. The variable alone may have been inherited (systemd.exec(5)).
fn is_stderr_the_journal() -> bool {
    let stream = nix::sys::stat::fstat(io::stderr()).map(|stat| format!("{}:{}", stat.st_dev, stat.st_ino));
    stream.is_ok_and(|stream| std::env::var("JOURNAL_STREAM") == Ok(stream))
}

/// Copies lines until all writers have closed the pipe.
fn relay(
    mut pipe: impl BufRead,
    mut file: LogFile,
    mut journal: Option<impl Write>,
    component: &str,
    format: LogFormat,
) {
    let mut bytes = Vec::new();
    while pipe.by_ref().take(LINE_MAX).read_until(b'\n', &mut bytes).is_ok_and(|length| length > 0) {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let text = text.trim_end_matches('\n');
        let (line, priority) = match format {
            LogFormat::Text => (text.to_owned(), priority(text.split_whitespace().nth(1))),
            LogFormat::Json => json_line(text, component),
        };
        // Panics and the child's own children bypass its logger.
        let line = escape(&line);

        // A full disk loses lines, but must not block the child.
        file.append(format!("{line}\n").as_bytes()).unwrap_or_default();
        if let Some(journal) = &mut journal {
            let entry = match format {
                LogFormat::Text => format!("<{priority}>{component}: {line}\n"),
                LogFormat::Json => format!("<{priority}>{line}\n"),
            };
            journal.write_all(entry.as_bytes()).unwrap_or_default();
        }
        bytes.clear();
    }
}

/// A line as a JSON object that names its component, and its priority. Other text, such as a panic, becomes the message.
fn json_line(text: &str, component: &str) -> (String, u8) {
    let mut object = serde_json::from_str::<Value>(text).ok().filter(Value::is_object).unwrap_or_else(
        || json!({"timestamp": api::time::format_micro(api::meta::Timestamp::now()), "level": "ERROR", "message": text}),
    );
    object["component"] = component.into();
    (object.to_string(), priority(object["level"].as_str()))
}

/// The syslog priority of a level. Lines without one are panics, or errors of helper processes.
fn priority(level: Option<&str>) -> u8 {
    match level {
        Some("TRACE" | "DEBUG") => 7,
        Some("INFO") => 6,
        Some("WARN") => 4,
        _ => 3,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The log file and the journal after a child has written this.
    fn relayed(text: &str, format: LogFormat) -> (String, String) {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut journal) = (dir.path().join("node.log"), Vec::new());
        let file = LogFile::open(path.clone(), SIZE_DEFAULT, FILES_DEFAULT).unwrap();
        relay(text.as_bytes(), file, Some(&mut journal), "node", format);
        (std::fs::read_to_string(path).unwrap(), String::from_utf8(journal).unwrap())
    }

    #[test]
    fn text_reaches_the_file_unchanged_and_the_journal_with_priorities() {
        let text = "12:00  WARN agent: late\n<7>panicked\n";
        let journal = "<4>node: 12:00  WARN agent: late\n<3>node: <7>panicked\n";
        assert_eq!(relayed(text, LogFormat::Text), (text.to_owned(), journal.to_owned()));
    }

    #[test]
    fn a_log_has_no_control_characters_and_an_event_is_one_line() {
        let mut written = EventWriter(Vec::new());
        written.write_all(b"pod=a\nINFO forged\n").unwrap();
        assert_eq!(written.0, b"pod=a\\nINFO forged\n");

        for format in [LogFormat::Text, LogFormat::Json] {
            let (file, journal) = relayed("\x1b[2K\u{9b}\u{202e}\n", format);
            assert!([file, journal].iter().all(|text| text.contains(r"\u001b[2K\u009b\u202e")));
        }
    }

    #[test]
    fn every_line_of_a_json_log_is_an_object() {
        let (file, journal) = relayed("{\"level\":\"INFO\",\"message\":\"a\\nb\"}\n\"panicked\"", LogFormat::Json);
        let lines: Vec<Value> = file.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(lines[0], json!({"level": "INFO", "message": "a\nb", "component": "node"}));
        assert_eq!(lines[1]["message"], "\"panicked\"");
        assert_eq!(journal.lines().map(|line| &line[..4]).collect::<Vec<_>>(), ["<6>{", "<3>{"]);
    }
}
