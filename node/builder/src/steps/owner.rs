//! The ids of the users and groups that `--chown` and `USER` name.

use std::io;
use std::path::Path;

use crate::tree::{self, Tree};

/// Maximum size of `/etc/passwd` and `/etc/group`, in bytes.
const DATABASE_SIZE_MAX: usize = 16 << 20;

/// Resolves `user[:group]` with the files of a stage. The group of a number is the same number, as in Docker.
pub(super) fn look_up(files: &dyn Tree, owner: &str) -> io::Result<(u32, u32)> {
    let (user, group) = owner.split_once(':').unwrap_or((owner, ""));
    let (uid, primary) = match (user, user.parse()) {
        ("" | "root", _) => (0, 0),
        (_, Ok(uid)) => (uid, uid),
        (name, Err(_)) => find(files, "user", "/etc/passwd", name)?,
    };

    let gid = match (group, group.parse()) {
        ("", _) => primary,
        ("root", _) => 0,
        (_, Ok(gid)) => gid,
        (name, Err(_)) => find(files, "group", "/etc/group", name)?.0,
    };
    Ok((uid, gid))
}

/// Whether the ids of an owner depend on the files of a stage.
pub(super) fn has_names(owner: &str) -> bool {
    owner.split(':').any(|part| !matches!(part, "" | "root") && part.parse::<u32>().is_err())
}

/// Returns the third and the fourth field of a name's line, which are the ids in passwd(5).
fn find(files: &dyn Tree, kind: &str, database: &str, name: &str) -> io::Result<(u32, u32)> {
    let text = tree::read(files, Path::new(database), DATABASE_SIZE_MAX)?.unwrap_or_default();
    let ids = |line: &str| {
        let mut fields = line.strip_prefix(name)?.strip_prefix(':')?.split(':').skip(1).map(str::parse);
        Some((fields.next()?.ok()?, fields.next().and_then(Result::ok).unwrap_or(0)))
    };
    let found = String::from_utf8_lossy(&text).lines().find_map(ids);
    found.ok_or_else(|| io::Error::other(format!("unable to find {kind} {name}: it is not in the stage's {database}")))
}
