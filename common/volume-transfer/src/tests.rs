//! Transfers between directories, over a pair of sockets.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::thread;

use tempfile::TempDir;

use super::*;

/// A time at which every file of a test is settled.
const LATER: Time = Time { seconds: i64::MAX, nanoseconds: 0 };

fn pair() -> (Connection, Connection) {
    let (left, right) = UnixStream::pair().unwrap();
    (Connection::new(left).unwrap(), Connection::new(right).unwrap())
}

struct Volume {
    parent: TempDir,
    path: PathBuf,
}

impl Volume {
    fn new() -> Self {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("volume");
        fs::create_dir(&path).unwrap();
        Self { parent, path }
    }

    fn write(&self, name: &str, content: &str) {
        let path = self.path.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn scanned(&self, now: Time) -> Source {
        let mut source = Source::open(&self.path, self.parent.path()).unwrap();
        source.scan(now).unwrap();
        source
    }
}

/// Runs a client while a thread serves the current listing of a source.
fn with_session<T>(source: &mut Source, run: impl FnOnce(Session) -> T) -> T {
    let (client, mut node) = pair();
    thread::scope(|scope| {
        scope.spawn(move || {
            while let Ok(request) = node.receive() {
                match request {
                    Request::Read(_, files) => source.send_files(&files, &mut node).unwrap(),
                    _ => source.send_listing(&mut node).unwrap(),
                }
            }
        });
        run(Session::new(client))
    })
}

/// Returns the current listing of a source, with the content of each file and whether it was intact.
fn read_all(source: &mut Source) -> Vec<(Entry, Vec<u8>, bool)> {
    with_session(source, |session| {
        let read = |(position, entry): (u32, Entry)| {
            let mut content = Vec::new();
            if entry.kind != Kind::File {
                return (entry, content, true);
            }
            session.request_files(0, vec![position]).unwrap();
            loop {
                match session.next_chunk().unwrap() {
                    Chunk::Data(data) => content.extend(data),
                    Chunk::End { is_intact } => return (entry, content, is_intact),
                    Chunk::Hole(size) => content.resize(content.len() + usize::try_from(size).unwrap(), 0),
                }
            }
        };
        (0..).zip(session.list(0).unwrap()).map(read).collect()
    })
}

fn files(source: &mut Source) -> Vec<String> {
    let describe = |(entry, content, is_intact): (Entry, Vec<u8>, bool)| {
        let state = if entry.is_volatile { " volatile" } else { "" };
        let damage = if is_intact { "" } else { " misread" };
        format!("{}={}{state}{damage}", entry.path().display(), String::from_utf8(content).unwrap())
    };
    read_all(source).into_iter().filter(|(entry, ..)| entry.kind == Kind::File).map(describe).collect()
}

fn receive_items(items: Vec<Item>, directory: &Path) -> Result<()> {
    let (mut client, mut node) = pair();
    thread::spawn(move || items.iter().try_for_each(|item| client.send(item)));
    receive(&mut node, directory)
}

fn capture(source: &mut Source) -> bool {
    let capture = source.capture(Writers::Stopped, &AtomicBool::new(false)).unwrap();
    source.adopt(capture)
}

#[test]
fn a_copy_has_the_content_and_metadata_of_the_original() {
    let (from, to) = (Volume::new(), Volume::new());
    from.write("a/b/file", "content");
    from.write("a.txt", "");
    fs::set_permissions(from.path.join("a/b/file"), fs::Permissions::from_mode(0o4750)).unwrap();
    fs::set_permissions(from.path.join("a"), fs::Permissions::from_mode(0o2711)).unwrap();
    fs::hard_link(from.path.join("a/b/file"), from.path.join("link")).unwrap();
    symlink("/etc", from.path.join("outside")).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, from.path.join("pipe"), rustix::fs::Mode::RUSR).unwrap();
    rustix::fs::setxattr(from.path.join("a"), "user.note", b"\0\xff", rustix::fs::XattrFlags::empty()).unwrap();
    let sparse = File::create(from.path.join("sparse")).unwrap();
    sparse.write_all_at(b"middle", 3 << 20).and_then(|()| sparse.set_len(8 << 20)).unwrap();

    // All files are volatile, so they pass through the spool.
    let mut source = from.scanned(Time::default());
    capture(&mut source);
    let original = read_all(&mut source);
    let items = original.iter().flat_map(|(entry, content, _)| {
        let data = content.chunks(CHUNK_SIZE).map(|data| Item::Data(data.to_vec().into()));
        [Item::Entry(entry.clone())].into_iter().chain(data)
    });
    receive_items(items.chain([Item::End]).collect(), &to.path).unwrap();

    let comparable = |(entry, content, is_intact): (Entry, Vec<u8>, bool)| {
        (Entry { inode: 0, changed: Time::default(), is_volatile: false, ..entry }, content, is_intact)
    };
    let copy = read_all(&mut to.scanned(LATER));
    assert_eq!(copy.len(), 9);
    assert!(copy.into_iter().map(comparable).eq(original.into_iter().map(comparable)));
    assert_eq!(fs::read(to.path.join("sparse")).unwrap(), fs::read(from.path.join("sparse")).unwrap());
    assert!(fs::metadata(to.path.join("sparse")).unwrap().blocks() < 1000);
}

fn relay_to(source: &mut Source, directory: &Path) {
    let (client, mut node) = pair();
    thread::scope(|scope| {
        scope.spawn(move || {
            receive(&mut node, directory).and_then(|()| node.send(&Reply::Received(String::new()))).unwrap();
        });
        let to = Session::new(client);
        with_session(source, |from| relay(&from, &to, &|_, _| ())).unwrap();
        to.finish_upload().unwrap();
    });
}

#[test]
fn holes_are_not_read_and_stay_as_small_as_a_block() {
    const SIZE: u64 = 1 << 40;
    let from = Volume::new();
    let offsets = (0..100).map(|block| block * (64 << 10) + 5000).chain([SIZE / 2]);
    let image = File::create(from.path.join("image")).unwrap();
    // These zeros are sent as data.
    image.write_all_at(&vec![0; 100 * (64 << 10)], 0).and_then(|()| image.set_len(SIZE)).unwrap();
    offsets.clone().for_each(|offset| image.write_all_at(b"data", offset).unwrap());
    from.write("before", "the first file of the spool");

    for now in [LATER, Time::default()] {
        let (mut source, to) = (from.scanned(now), Volume::new());
        capture(&mut source);
        relay_to(&mut source, &to.path);

        let copy = File::open(to.path.join("image")).unwrap();
        for offset in offsets.clone() {
            let mut found = [1; 6];
            copy.read_exact_at(&mut found, offset - 1).unwrap();
            assert_eq!(&found, b"\0data\0");
        }
        let metadata = copy.metadata().unwrap();
        assert_eq!(metadata.len(), SIZE);
        assert!(metadata.blocks() * 512 < 2 * 101 * 4096, "{metadata:?}");
    }
}

#[test]
fn special_files_keep_their_attributes_and_hard_links() {
    use rustix::fs::{CWD, FileType, Mode, XattrFlags, lsetxattr, mknodat};
    // Version 2, and the permissions of the owner, user 405, the group, the mask and others.
    let entries = [[1, 6, 0, 0], [2, 4, 405, 0], [4, 0, 0, 0], [0x10, 4, 0, 0], [0x20, 0, 0, 0]];
    let acl: Vec<u8> = [2, 0].into_iter().chain(entries.concat()).flat_map(u16::to_le_bytes).collect();

    let (from, to) = (Volume::new(), Volume::new());
    mknodat(CWD, from.path.join("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    lsetxattr(from.path.join("pipe"), "system.posix_acl_access", &acl, XattrFlags::empty()).unwrap();
    symlink("pipe", from.path.join("link")).unwrap();
    let mut names = vec!["pipe", "link"];
    // Only root can create a device, or give a link an attribute.
    if mknodat(CWD, from.path.join("null"), FileType::CharacterDevice, Mode::RUSR, 0x103).is_ok() {
        lsetxattr(from.path.join("link"), "trusted.note", b"kept", XattrFlags::empty()).unwrap();
        names.push("null");
    }
    for name in &names {
        fs::hard_link(from.path.join(name), from.path.join(format!("{name}-2"))).unwrap();
    }

    relay_to(&mut from.scanned(LATER), &to.path);

    let describe = |volume: &Volume| -> Vec<Entry> {
        let entries = read_all(&mut volume.scanned(LATER)).into_iter();
        entries.map(|(entry, ..)| Entry { inode: 0, changed: Time::default(), ..entry }).collect()
    };
    let copy = describe(&to);
    assert_eq!(copy, describe(&from));
    assert_eq!(copy.iter().filter(|entry| !entry.attributes.is_empty()).count(), 2 * (names.len() - 1));
    assert!(copy[1..].iter().all(|entry| entry.links == 2));
}

#[test]
fn a_deadline_ends_the_wait_for_a_node() {
    let (client, _silent_node) = pair();
    let session = Session::new(client);
    session.set_deadline(Some(std::time::Instant::now() + std::time::Duration::from_millis(20))).unwrap();

    assert!(matches!(session.capture(), Err(TransferError::Connection(_))));
}

#[test]
fn a_capture_keeps_changed_files_as_they_were_at_that_moment() {
    let volume = Volume::new();
    ["kept", "changed", "deleted"].into_iter().for_each(|name| volume.write(name, "1"));
    let mut source = volume.scanned(LATER);

    volume.write("changed", "22");
    volume.write("new", "22");
    fs::remove_file(volume.path.join("deleted")).unwrap();
    assert!(capture(&mut source));
    volume.write("changed", "333");
    fs::remove_file(volume.path.join("new")).unwrap();

    assert_eq!(files(&mut source), ["changed=22 volatile", "kept=1", "new=22 volatile"]);
}

#[test]
fn only_a_recently_written_file_is_copied_from_an_idle_volume() {
    let volume = Volume::new();
    volume.write("file", "1");
    assert!(!capture(&mut volume.scanned(LATER)));

    let seconds = fs::metadata(volume.path.join("file")).unwrap().ctime() + 1;
    let mut source = volume.scanned(Time { seconds, nanoseconds: 0 });
    assert!(capture(&mut source));
    assert_eq!(files(&mut source), ["file=1 volatile"]);
}

#[test]
fn a_directory_that_becomes_a_link_is_not_followed_and_its_files_are_read_again() {
    let (volume, other) = (Volume::new(), Volume::new());
    volume.write("dir/file", "own");
    other.write("file", "foreign");
    let mut source = volume.scanned(LATER);

    let (dir, away) = (volume.path.join("dir"), volume.path.join("away"));
    fs::rename(&dir, &away).and_then(|()| symlink(&other.path, &dir)).unwrap();
    assert_eq!(files(&mut source), ["dir/file= misread"]);

    // The file's own timestamps do not show that it was away.
    fs::remove_file(&dir).and_then(|()| fs::rename(&away, &dir)).unwrap();
    capture(&mut source);
    assert_eq!(files(&mut source), ["dir/file=own volatile"]);
}

#[test]
fn a_deleted_volume_is_not_an_empty_one() {
    let volume = Volume::new();
    let mut source = volume.scanned(LATER);
    fs::remove_dir(&volume.path).unwrap();

    assert!(source.scan(LATER).is_err());
}

#[test]
fn entries_that_leave_the_volume_or_end_early_are_refused() {
    let entry = |path: &str, kind| Item::Entry(Entry { path: path.into(), kind, mode: 0o755, ..Entry::default() });
    let root = || entry("", Kind::Directory);
    let short = Item::Entry(Entry { path: "short".into(), kind: Kind::File, size: 2, ..Entry::default() });

    let cases = [
        vec![root(), entry("../escaped", Kind::File), Item::End],
        vec![root(), entry("..", Kind::Directory), entry("../escaped", Kind::File), Item::End],
        vec![root(), entry("/escaped", Kind::File), Item::End],
        vec![root(), entry("link", Kind::Symlink("..".into())), entry("link/escaped", Kind::File), Item::End],
        vec![root(), entry("link", Kind::Symlink("../escaped".into())), entry("link", Kind::File), Item::End],
        vec![root(), root(), Item::End],
        vec![entry("file", Kind::File), Item::End],
        vec![Item::End],
        vec![root(), short.clone(), Item::Hole(3), Item::End],
        vec![root(), short, Item::Data("1".into()), Item::End],
        vec![root(), entry("file", Kind::File)],
    ];
    for items in cases {
        let volume = Volume::new();
        assert!(receive_items(items.clone(), &volume.path).is_err(), "{items:?}");
        assert_eq!(fs::read_dir(volume.parent.path()).unwrap().count(), 1, "{items:?}");
    }
}

#[test]
fn an_upload_begins_with_the_bytes_that_release_0_3_0_expects() {
    let staging = Staging { id: "a".to_owned(), volume: VolumeId::Docker("b".to_owned()), is_restore: true };
    let request = Request::Receive(crate::protocol::SPARE_COPY, staging);
    assert_eq!(postcard::to_vec(&request).unwrap(), b"\x07\x02\x01a\x01\x01b\x01");
}
