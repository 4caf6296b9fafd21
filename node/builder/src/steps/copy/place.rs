//! Decides the paths, owners and modes that copied files get in a stage.

use std::io;
use std::path::Path;

use dockerfile::plan::Copy;

use super::select::Selection;
use crate::contract::FileKind;
use crate::layer::check_name;
use crate::steps::owner;
use crate::tree::{self, Changes, Entry, Listing, Tree};

/// Returns the files of the layer that adds the selections to `parent`.
pub(super) fn place(parent: &dyn Tree, copy: &Copy, selections: Vec<Selection>) -> io::Result<Vec<Entry>> {
    let owner = copy.owner.as_deref().map(|owner| owner::look_up(parent, owner)).transpose()?;
    let adjusted = |mut entry: Entry| {
        (entry.info.uid, entry.info.gid) = owner.unwrap_or((entry.info.uid, entry.info.gid));
        if let Some(mode) = copy.mode.as_ref().filter(|_| !matches!(entry.info.kind, FileKind::Symlink(_))) {
            entry.info.mode = mode.apply(entry.info.mode, entry.is_directory());
        }
        entry
    };

    let empty = Listing::default();
    let mut changes = Changes::new(if copy.is_linked { &empty } else { parent }, owner.unwrap_or_default());
    let destination = Path::new(&copy.destination);

    for selection in selections {
        let add = if matches!(selection, Selection::Archive(_)) { Changes::replace } else { Changes::add };
        match selection {
            Selection::Directory(entries) | Selection::Archive(entries) => {
                let directory = changes.make_directories(destination)?;
                for entry in entries {
                    let path = directory.join(&entry.info.path);
                    add(&mut changes, adjusted(entry).moved_to(path))?;
                }
            }
            Selection::File { file, .. } => {
                let path = tree::resolve(&changes, destination)?;
                let is_directory =
                    copy.destination.ends_with('/') || changes.entry(&path)?.is_some_and(|it| it.is_directory());
                let path = if is_directory { path.join(&file.info.path) } else { path };
                changes.add(adjusted(file).moved_to(path))?;
            }
        }
    }

    let entries = changes.into_entries();
    entries.iter().try_for_each(|entry| check_name(&entry.info.path))?;
    Ok(entries)
}
