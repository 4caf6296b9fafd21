//! `ls`.

use std::ffi::OsStr;
use std::io::{self, Write};

use jiff::Timestamp;
use nix::sys::stat::{FileStat, SFlag};
use wasm_host::files::{GuestPath, ResolvedPath, file_type};

/// Lists a directory, or a file.
pub(super) fn list(resolved: &ResolvedPath, name: &str, options: ListOptions, out: &mut impl Write) -> io::Result<()> {
    match resolved {
        ResolvedPath::AbovePreopens(names) => names.iter().try_for_each(|name| {
            if options.long { writeln!(out, "dr-xr-xr-x {name}") } else { writeln!(out, "{name}") }
        }),
        ResolvedPath::InPreopen(guest_path)
            if !options.directory && file_type(&guest_path.stat(true)?) == SFlag::S_IFDIR =>
        {
            let names = guest_path.read_dir()?;
            let selected = names.iter().filter(|name| options.all || !name.as_encoded_bytes().starts_with(b"."));
            selected.into_iter().try_for_each(|name| write_entry(&guest_path.join(name)?, name, options, out))
        }
        ResolvedPath::InPreopen(guest_path) => write_entry(guest_path, OsStr::new(name), options, out),
    }
}

/// Options of `ls`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::worker) struct ListOptions {
    /// `-l`.
    pub(super) long: bool,
    /// `-a`: includes names that begin with a dot.
    pub(super) all: bool,
    /// `-d`: lists a directory itself.
    pub(super) directory: bool,
}

fn write_entry(guest_path: &GuestPath, name: &OsStr, options: ListOptions, out: &mut impl Write) -> io::Result<()> {
    if options.long {
        let stat = guest_path.stat(false)?;
        write!(out, "{} ", file_details(&stat))?;
    }
    out.write_all(name.as_encoded_bytes())?;
    if options.long
        && let Ok(target) = guest_path.read_link()
    {
        write!(out, " -> {}", target.display())?;
    }
    writeln!(out)
}

/// `-rw-r--r--   1 1000     1000            5 2026-11-23 10:40`.
fn file_details(stat: &FileStat) -> String {
    let type_letter = match file_type(stat) {
        SFlag::S_IFDIR => 'd',
        SFlag::S_IFLNK => 'l',
        SFlag::S_IFIFO => 'p',
        SFlag::S_IFSOCK => 's',
        SFlag::S_IFBLK => 'b',
        SFlag::S_IFCHR => 'c',
        _ => '-',
    };
    let permission = |bit: u32| if stat.st_mode & (1 << bit) == 0 { '-' } else { ['x', 'w', 'r'][bit as usize % 3] };
    let permissions: String = (0..9).rev().map(permission).collect();
    let time = Timestamp::from_second(stat.st_mtime).unwrap_or_default().strftime("%Y-%m-%d %H:%M").to_string();
    let links = stat.st_nlink;
    let uid = stat.st_uid;
    let gid = stat.st_gid;
    let size = stat.st_size;
    format!("{type_letter}{permissions} {links:>3} {uid:<8} {gid:<8} {size:>8} {time}")
}
