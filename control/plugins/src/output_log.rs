//! The last lines that plugins have printed.

use std::collections::{HashMap, VecDeque};

use api::meta::Timestamp;
use parking_lot::{Mutex, MutexGuard};

/// Lines that are kept of each plugin.
const LINES_MAX: usize = 1000;
/// Longest line, in bytes. The rest of a longer one is left out.
const LINE_MAX: usize = 1024;

/// Lines by plugin, each with its time.
#[derive(Debug, Default)]
pub(crate) struct OutputLog(Mutex<HashMap<String, VecDeque<String>>>);

impl OutputLog {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, VecDeque<String>>> {
        self.0.lock()
    }

    /// Adds a line, and forgets the oldest one if there are too many.
    pub(crate) fn add(&self, plugin: &str, line: &str, now: Timestamp) {
        let mut log = self.lock();
        let lines = log.entry(plugin.to_owned()).or_default();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        let line = &line[..line.floor_char_boundary(LINE_MAX)];
        lines.push_back(format!("{} {line}\n", api::time::format(now)));
    }

    /// The lines of a plugin; `None` if it has printed nothing.
    pub(crate) fn read(&self, plugin: &str) -> Option<String> {
        Some(self.lock().get(plugin)?.iter().map(String::as_str).collect())
    }

    /// Forgets all plugins but some.
    pub(crate) fn retain(&self, is_kept: impl Fn(&str) -> bool) {
        self.lock().retain(|name, _| is_kept(name));
    }
}

#[test]
fn the_last_lines_are_kept() {
    let log = OutputLog::default();
    for number in 0..LINES_MAX + 2 {
        log.add("a", &format!("{number}{}", "é".repeat(LINE_MAX)), Timestamp::UNIX_EPOCH);
    }
    let lines = log.read("a").unwrap();
    assert!(lines.starts_with("1970-01-01T00:00:00Z 2é"), "{}", &lines[..40]);
    assert!(lines.len() < LINES_MAX * (LINE_MAX + 30), "{}", lines.len());
    log.retain(|name| name == "b");
    assert_eq!(log.read("a"), None);
}
