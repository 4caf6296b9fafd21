//! Converts between the entries of a volume and restic's nodes.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use volume_transfer::{Entry, Kind, Time};

/// restic stores Go's `fs.FileMode`. These are its bits for setuid, setgid and sticky, each beside the one of POSIX.
const SPECIAL_BITS: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];
/// Its bits for the types of files.
const DIRECTORY: u32 = 1 << 31;
const SYMLINK: u32 = 1 << 27;
const DEVICE: u32 = 1 << 26;
const FIFO: u32 = 1 << 25;
const CHARACTER_DEVICE: u32 = 1 << 21;

/// Range of the seconds that both libraries can store: the years 1 to 9998.
const SECONDS_MIN: i64 = -62_135_510_400;
const SECONDS_MAX: i64 = 253_370_764_799;

fn timestamp(time: Time) -> Option<Timestamp> {
    Timestamp::new(time.seconds.clamp(SECONDS_MIN, SECONDS_MAX), time.nanoseconds.try_into().ok()?).ok()
}

fn time(timestamp: Option<Timestamp>) -> Time {
    const BILLION: i128 = 1_000_000_000;
    let nanoseconds = timestamp.map_or(0, Timestamp::as_nanosecond);
    Time {
        seconds: nanoseconds.div_euclid(BILLION).try_into().unwrap_or_default(),
        nanoseconds: nanoseconds.rem_euclid(BILLION).try_into().unwrap_or_default(),
    }
}

/// Returns the node of an entry. A volatile file gets `now` as its change time, so that the next backup reads it again.
pub(crate) fn from_entry(name: &OsStr, entry: &Entry, now: Timestamp) -> Node {
    let (node_type, type_bits) = match &entry.kind {
        Kind::Directory => (NodeType::Dir, DIRECTORY),
        Kind::File => (NodeType::File, 0),
        Kind::Symlink(target) => (NodeType::from_link(Path::new(OsStr::from_bytes(target))), SYMLINK),
        Kind::Fifo => (NodeType::Fifo, FIFO),
        Kind::CharacterDevice(device) => (NodeType::Chardev { device: *device }, DEVICE | CHARACTER_DEVICE),
        Kind::BlockDevice(device) => (NodeType::Dev { device: *device }, DEVICE),
    };
    let special_bits = SPECIAL_BITS.iter().filter(|(_, posix)| entry.mode & posix != 0).map(|(go, _)| go).sum::<u32>();

    let mut meta = Metadata {
        mode: Some(type_bits | special_bits | entry.mode & 0o777),
        mtime: timestamp(entry.modified),
        atime: timestamp(entry.modified),
        ctime: if entry.is_volatile { Some(now) } else { timestamp(entry.changed) },
        uid: Some(entry.uid),
        gid: Some(entry.gid),
        inode: entry.inode,
        // The number can change at a reboot, which would change every tree.
        device_id: if entry.kind != Kind::Directory && entry.links > 1 { entry.device } else { 0 },
        size: entry.size,
        links: entry.links,
        ..Metadata::default()
    };

    // The library does not export the type of an attribute, so only its deserializer can create one.
    let names = entry.attributes.iter().map(|(name, _)| serde_json::json!({"name": name, "value": null}));
    meta.extended_attributes = serde_json::from_value(names.collect()).unwrap_or_default();
    for (attribute, (_, value)) in meta.extended_attributes.iter_mut().zip(&entry.attributes) {
        attribute.value = Some(value.clone());
    }
    Node::new_node(name, node_type, meta)
}

/// Returns the entry of a node; `None` for a socket.
pub(crate) fn to_entry(path: &Path, node: &Node) -> Option<Entry> {
    let kind = match &node.node_type {
        NodeType::Dir => Kind::Directory,
        NodeType::File => Kind::File,
        link @ NodeType::Symlink { .. } => Kind::Symlink(link.to_link().as_os_str().as_bytes().to_vec()),
        NodeType::Fifo => Kind::Fifo,
        NodeType::Chardev { device } => Kind::CharacterDevice(*device),
        NodeType::Dev { device } => Kind::BlockDevice(*device),
        NodeType::Socket => return None,
    };
    let (meta, mode) = (&node.meta, node.meta.mode.unwrap_or_default());
    let special_bits = SPECIAL_BITS.iter().filter(|(go, _)| mode & go != 0).map(|(_, posix)| posix).sum::<u32>();
    let attributes = meta.extended_attributes.iter().map(|it| (it.name.clone(), it.value.clone().unwrap_or_default()));

    Some(Entry {
        path: path.as_os_str().as_bytes().to_vec(),
        size: if kind == Kind::File { meta.size } else { 0 },
        kind,
        mode: special_bits | mode & 0o777,
        uid: meta.uid.unwrap_or_default(),
        gid: meta.gid.unwrap_or_default(),
        modified: time(meta.mtime),
        changed: time(meta.ctime),
        device: meta.device_id,
        inode: meta.inode,
        links: meta.links,
        attributes: attributes.collect(),
        is_volatile: false,
    })
}

/// Whether the library would take the content of a regular file from a node of the parent snapshot.
pub(crate) fn matches_parent(entry: &Entry, parent: &Node) -> bool {
    let meta = &parent.meta;
    let version = (entry.size, timestamp(entry.modified), timestamp(entry.changed), entry.inode);
    !entry.is_volatile && parent.is_file() && version == (meta.size, meta.mtime, meta.ctime, meta.inode)
}
