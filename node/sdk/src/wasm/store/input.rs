//! The input of operations on a store. It is always a file, because a request states its length.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use anyhow::Context;
use backends::default_store::admin::MAX_SCRIPT;

/// Comments with which goose, dbmate and sql-migrate begin the part of a file that undoes the migration.
const DOWN_MARKERS: [&str; 3] = ["-- +goose Down", "-- migrate:down", "-- +migrate Down"];

pub(super) fn is_standard_stream(path: &Path) -> bool {
    path == Path::new("-")
}

pub(super) fn empty() -> anyhow::Result<File> {
    File::open("/dev/null").context("cannot open /dev/null")
}

/// Copies a stream to a temporary file.
pub(super) fn spool(mut content: impl Read) -> anyhow::Result<File> {
    let mut file = tempfile::tempfile().context("cannot create a temporary file")?;
    io::copy(&mut content, &mut file)
        .and_then(|_| file.rewind())
        .context("cannot copy the input to a temporary file")?;
    Ok(file)
}

/// Opens a file, a pipe, or standard input.
pub(super) fn open(path: &Path) -> anyhow::Result<File> {
    if is_standard_stream(path) {
        return spool(io::stdin());
    }
    let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    let metadata = file.metadata()?;
    if metadata.is_file() && metadata.len() > 0 { Ok(file) } else { spool(file) }
}

/// Opens an SQL file, and converts it from UTF-16 if necessary.
pub(super) fn script(path: &Path) -> anyhow::Result<File> {
    let (name, mut bytes) = (path.display(), Vec::new());
    open(path)?.take(MAX_SCRIPT as u64 + 1).read_to_end(&mut bytes)?;
    anyhow::ensure!(
        bytes.len() <= MAX_SCRIPT,
        "{name} exceeds {MAX_SCRIPT} bytes: split it, or import a database file"
    );

    let utf_16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| match bytes.as_chunks::<2>() {
        (units, []) => char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<String, _>>().ok(),
        _ => None,
    };
    let text = match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    let text = text.with_context(|| format!("{name} has an unknown encoding: save it as UTF-8"))?;

    if let Some(marker) = text.lines().find(|line| DOWN_MARKERS.iter().any(|marker| line.starts_with(marker))) {
        anyhow::bail!("{name} would undo its own changes: remove the part that begins with `{marker}`");
    }
    spool(text.as_bytes())
}

/// Lists the names and files of migrations in the order in which they are applied.
pub(super) fn migrations(paths: &[PathBuf]) -> anyhow::Result<Vec<(String, PathBuf)>> {
    let named = |path: PathBuf| (path.file_name().unwrap_or_default().to_string_lossy().into_owned(), path);
    let mut migrations = Vec::new();
    for path in paths {
        if fs::metadata(path).with_context(|| format!("cannot read {}", path.display()))?.is_file() {
            migrations.push(named(path.clone()));
            continue;
        }

        let mut files = fs::read_dir(path)?.map(|entry| Ok(named(entry?.path()))).collect::<io::Result<Vec<_>>>()?;
        files.retain(|(name, _)| is_migration(name));
        anyhow::ensure!(!files.is_empty(), "{} has no .sql files", path.display());
        files.sort_by_cached_key(|(name, _)| (sort_key(name), name.clone()));
        migrations.extend(files);
    }

    let mut names = BTreeSet::new();
    for (name, _) in &migrations {
        anyhow::ensure!(names.insert(name), "two migrations are named {name}: rename one of them");
    }
    Ok(migrations)
}

fn is_migration(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_forward = |stem: &str| stem.rsplit(['.', '_', '-']).next() != Some("down");
    !name.starts_with('.') && name.strip_suffix(".sql").is_some_and(is_forward)
}

/// Pads the numbers in a name, so that `2` comes before `10`.
fn sort_key(name: &str) -> String {
    let runs = name.as_bytes().chunk_by(|left, right| left.is_ascii_digit() == right.is_ascii_digit());
    let pad = |run: &[u8]| {
        let text = String::from_utf8_lossy(run);
        if run[0].is_ascii_digit() { format!("{text:0>20}") } else { text.into_owned() }
    };
    runs.map(pad).collect()
}
