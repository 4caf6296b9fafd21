//! Log messages of processes without a tracing subscriber: the zygote's appear in the agent's log, a shim's in its own
//! `shim.log`.

use std::io::Write;

use jiff::Timestamp;

/// Writes a message with the time to standard error.
///
/// Processes that fork have no tracing subscriber, whose buffers and locks do not survive a fork.
pub(crate) fn log_message(text: &str) {
    let line = format!("{:.3} {text}\n", Timestamp::now());
    // An error here cannot be reported anywhere.
    std::io::stderr().write_all(line.as_bytes()).unwrap_or_default();
}
