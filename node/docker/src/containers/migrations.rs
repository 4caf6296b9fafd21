//! Converts the directories of containers that releases 0.1.2 to 0.3.0 have created.

use std::ffi::OsString;
use std::path::Path;
use std::{fs, io};

use file_io::file_tree::remove_tree;

use super::{CONTAINER_DATA, CONTAINER_LOGS, CRI_LOG};
use crate::storage::{STAGING, TRASH, private_directory};

/// Moves the files that those releases kept beside the logs. It can be interrupted and repeated.
///
/// Running containers are not disturbed: their mounts follow a directory that is renamed, and the logs, which their shims
/// rotate by path, stay where they are.
pub(crate) fn separate_logs(engine: &Path) -> io::Result<()> {
    let (logs, data) = (engine.join(CONTAINER_LOGS), engine.join(CONTAINER_DATA));
    remove_tree(logs.join(TRASH))?;

    for entry in fs::read_dir(&logs)? {
        let entry = entry?;
        let (id, from) = (entry.file_name(), entry.path());
        if !entry.file_type()?.is_dir() {
            continue;
        }

        let json_log = format!("{}-json.log", id.display());
        let is_log = |name: &OsString| [CRI_LOG, &json_log].iter().any(|log| name.to_string_lossy().starts_with(log));
        let mut names = fs::read_dir(&from)?.map(|file| Ok(file?.file_name())).collect::<io::Result<Vec<_>>>()?;
        names.retain(|name| !is_log(name));
        if !names.is_empty() {
            move_entries(&names, &from, &data.join(&id))?;
        }
        if id == STAGING {
            fs::remove_dir(&from)?;
        }
    }
    Ok(())
}

fn move_entries(names: &[OsString], from: &Path, to: &Path) -> io::Result<()> {
    private_directory(to)?;
    to.parent().map_or(Ok(()), file_io::sync_directory)?;
    for name in names {
        fs::rename(from.join(name), to.join(name)).map_err(|error| {
            let (from, to) = (from.join(name), to.display());
            let remedy = "both must be on one file system";
            io::Error::new(error.kind(), format!("cannot move {} to {to}: {error}; {remedy}", from.display()))
        })?;
    }
    [to, from].into_iter().try_for_each(file_io::sync_directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_logs_stay_and_an_interrupted_move_is_completed() {
        let engine = tempfile::tempdir().unwrap();
        let create = |directory: &str, file: &str| {
            let path = engine.path().join(directory).join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, file).unwrap();
        };
        let logs = ["a/a-json.log", "a/a-json.log.1", "b/log", "b/log.1"];
        let others =
            ["a/record.json", "a/seccomp.json", "a/layer/upper/secret", "b/record.json", ".staging/c/record.json"];
        logs.iter().chain(&others).chain(&[".trash/d/record.json"]).for_each(|file| create(CONTAINER_LOGS, file));
        create(CONTAINER_DATA, "b/layer/upper/moved");

        for _ in 0..2 {
            separate_logs(engine.path()).unwrap();
            let read = |directory: &str, file: &str| fs::read_to_string(engine.path().join(directory).join(file)).ok();
            for file in logs {
                assert_eq!((read(CONTAINER_LOGS, file).as_deref(), read(CONTAINER_DATA, file)), (Some(file), None));
            }
            for file in others.into_iter().chain(["b/layer/upper/moved"]) {
                assert_eq!((read(CONTAINER_LOGS, file), read(CONTAINER_DATA, file).as_deref()), (None, Some(file)));
            }
            assert_eq!(fs::read_dir(engine.path().join(CONTAINER_LOGS)).unwrap().count(), 2);
        }
    }
}
