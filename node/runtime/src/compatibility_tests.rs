//! Checks that today's types read and write the recorded files and frames of each version. Recordings are never
//! changed: today's agent reads the state of pods that run under an earlier release, and their shims read its requests.
//!
//! `recordings/<version>/` contains run files as they were on disk, and frames without their headers, one per line.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use runtime_contract::{Exit, runfile};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::local::ContainerRecord;
use crate::protocol::{OLDEST, Reply, Request, VERSION};
use crate::shim::SandboxRecord;

const REMEDY: &str = "running shims of that version use this: continue to read and write it, and give a new format \
                      a new version (see protocol.rs and runfile.rs)";

/// Checks that everything recorded is in the current output. It may contain more: readers skip unknown fields.
fn assert_contains(current: &Value, recorded: &Value, place: &str) {
    match (current, recorded) {
        (Value::Object(current), Value::Object(recorded)) => {
            for (name, value) in recorded {
                assert_contains(current.get(name).unwrap_or(&Value::Null), value, &format!("{place}.{name}"));
            }
        }
        (Value::Array(current), Value::Array(recorded)) if current.len() == recorded.len() => {
            current
                .iter()
                .zip(recorded)
                .enumerate()
                .for_each(|(at, (current, value))| assert_contains(current, value, &format!("{place}[{at}]")));
        }
        _ => assert_eq!(current, recorded, "{place}: {REMEDY}"),
    }
}

fn check<T: Serialize + DeserializeOwned>(recorded: &Value, place: &str) {
    let read: T = serde_json::from_value(recorded.clone()).unwrap_or_else(|error| panic!("{place}: {error}: {REMEDY}"));
    assert_contains(&serde_json::to_value(read).unwrap(), recorded, place);
}

/// Checks every line; returns the names of the messages.
fn check_frames<T: Serialize + DeserializeOwned>(file: &Path) -> BTreeSet<String> {
    let text = fs::read_to_string(file).unwrap();
    let each = text.lines().enumerate().map(|(at, line)| {
        let frame: Value = serde_json::from_str(line).unwrap();
        check::<T>(&frame, &format!("{}:{}", file.display(), at + 1));
        frame.as_str().map_or_else(|| frame.as_object().unwrap().keys().next().unwrap().clone(), str::to_owned)
    });
    each.collect()
}

fn check_run_file<T: Serialize + DeserializeOwned>(file: &Path) {
    let read: T = runfile::read(file).unwrap().unwrap_or_else(|| panic!("{} is missing", file.display()));
    let recorded: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    assert_contains(&serde_json::to_value(read).unwrap(), &recorded["body"], &file.display().to_string());
}

#[test]
fn recordings_of_each_version_are_read_and_written() {
    const REQUESTS: [&str; 6] = ["exec", "forget", "hello", "start", "stop", "watch"];
    const REPLIES: [&str; 7] = ["done", "ended", "execEnded", "failed", "ready", "running", "started"];
    for version in OLDEST..=VERSION {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("recordings").join(version.to_string());
        let all = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        assert_eq!(check_frames::<Request>(&dir.join("requests.jsonl")), all(&REQUESTS), "every request is recorded");
        assert_eq!(check_frames::<Reply>(&dir.join("replies.jsonl")), all(&REPLIES), "every reply is recorded");
        check_run_file::<SandboxRecord>(&dir.join("sandbox.json"));
        check_run_file::<ContainerRecord>(&dir.join("linux.json"));
        check_run_file::<ContainerRecord>(&dir.join("wasm.json"));
        check_run_file::<Exit>(&dir.join("exit.json"));
    }
}
