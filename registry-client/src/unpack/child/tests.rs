//! Tests of unpacking, with valid and malicious layers.

use super::*;
use crate::overlay::opaque_attribute;

fn archive(entries: &[(&str, tar::EntryType, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, kind, content) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(*kind);
        header.set_mode(0o755);
        header.set_mtime(1_000_000);
        header.set_uid(0);
        header.set_gid(0);
        let bytes = header.as_gnu_mut().unwrap();
        bytes.name[..path.len()].copy_from_slice(path.as_bytes());
        let data: &[u8] = match kind {
            tar::EntryType::Symlink | tar::EntryType::Link => {
                bytes.linkname[..content.len()].copy_from_slice(content.as_bytes());
                b""
            }
            _ => content.as_bytes(),
        };
        header.set_size(data.len() as u64);
        header.set_cksum();
        builder.append(&header, data).unwrap();
    }
    builder.into_inner().unwrap()
}

/// Unpacks a lowest layer.
fn unpack_lowest(bytes: &[u8], root: &Path) -> io::Result<Unpacked> {
    unpack(bytes, bytes.len() as u64, root, Some(LowerLayers::open(&[]).unwrap())).map(Option::unwrap)
}

fn check(entries: &[(&str, tar::EntryType, &str)]) -> (tempfile::TempDir, io::Result<Unpacked>) {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    std::fs::create_dir(&root).unwrap();
    let bytes = archive(entries);
    let result = unpack_lowest(&bytes, &root);
    assert!(!dir.path().join("escaped").exists(), "the layer got out");
    (dir, result)
}

use tar::EntryType::{Char, Directory, Link, Regular, Symlink};

#[test]
fn files_links_and_times_are_written() {
    let (dir, outcome) =
        check(&[("d/", Directory, ""), ("d/f", Regular, "hello"), ("d/l", Symlink, "f"), ("d/h", Link, "d/f")]);
    let report = outcome.unwrap();
    assert_eq!((report.entries, report.bytes), (4, 5));
    let root = dir.path().join("root");
    assert_eq!(std::fs::read_to_string(root.join("d/l")).unwrap(), "hello");
    assert_eq!(std::fs::read_to_string(root.join("d/h")).unwrap(), "hello");
    let modified = std::fs::metadata(root.join("d")).unwrap().modified().unwrap();
    assert_eq!(modified, std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000));
}

#[test]
fn a_path_out_of_the_layer_is_refused() {
    for entries in [
        &[("../escaped", Regular, "x")][..],
        &[("a/../../escaped", Regular, "x")],
        &[("h", Link, "../escaped")],
        &[("a/../../.wh.escaped", Regular, "")],
    ] {
        let (_dir, outcome) = check(entries);
        assert!(outcome.is_err(), "{entries:?}");
    }
}

/// Such as `var/run`, a link to `/run`, which the layer below has.
#[test]
fn links_may_lead_to_directories_without_an_entry() {
    let (dir, outcome) = check(&[("d/", Directory, ""), ("d/way", Symlink, "/new/dir"), ("d/way/in", Regular, "x")]);
    assert!(outcome.unwrap().depends_on_lower);
    assert_eq!(std::fs::read_to_string(dir.path().join("root/new/dir/in")).unwrap(), "x");
    let (_dir, outcome) = check(&[("a", Symlink, "b"), ("b", Symlink, "a"), ("a/f", Regular, "x")]);
    assert!(outcome.unwrap_err().to_string().starts_with("entry a/f: "));
}

#[test]
fn links_are_resolved_as_in_a_container() {
    let (dir, outcome) = check(&[("out", Symlink, ".."), ("out/escaped", Regular, "x"), ("h", Link, "out/escaped")]);
    assert_eq!(outcome.unwrap().entries, 3);
    assert_eq!(std::fs::read_to_string(dir.path().join("root/h")).unwrap(), "x");
}

#[test]
fn whiteouts_are_converted_for_overlayfs_and_devices_are_skipped() {
    use std::os::unix::fs::{FileTypeExt, MetadataExt};
    let (dir, outcome) = check(&[
        ("d/", Directory, ""),
        ("d/.wh.gone", Regular, ""),
        ("d/.wh..wh..opq", Regular, ""),
        ("null", Char, ""),
    ]);
    assert_eq!(outcome.unwrap().devices_skipped, 1);
    let root = dir.path().join("root");
    let mark = std::fs::symlink_metadata(root.join("d/gone")).unwrap();
    assert!(mark.file_type().is_char_device() && mark.rdev() == 0);
    assert_eq!(xattr::get(root.join("d"), opaque_attribute()).unwrap().as_deref(), Some(&b"y"[..]));
    assert!(!root.join("null").exists());
}

#[test]
fn the_digest_includes_the_padding() {
    let mut bytes = archive(&[("f", Regular, "x")]);
    bytes.extend_from_slice(&[0; 10_240]);
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(unpack_lowest(&bytes, dir.path()).unwrap().diff_id, crate::Digest::of(&bytes));
}

#[test]
fn a_directory_that_replaces_a_hidden_one_is_opaque() {
    for entries in [
        &[(".wh.d", Regular, ""), ("d/", Directory, ""), ("d/new", Regular, "x")][..],
        &[("d/", Directory, ""), ("d/new", Regular, "x"), (".wh.d", Regular, "")],
    ] {
        let (dir, outcome) = check(entries);
        outcome.unwrap();
        let path = dir.path().join("root/d");
        assert_eq!(xattr::get(&path, opaque_attribute()).unwrap().as_deref(), Some(&b"y"[..]), "{entries:?}");
        assert!(path.join("new").exists());
    }
}

#[test]
fn metadata_of_aufs_is_skipped() {
    let (dir, outcome) = check(&[
        (".wh..wh.plnk/", Directory, ""),
        (".wh..wh.plnk/12.3", Regular, "x"),
        (".wh..wh.aufs", Regular, ""),
        ("f", Regular, "x"),
    ]);
    outcome.unwrap();
    assert_eq!(std::fs::read_dir(dir.path().join("root")).unwrap().count(), 1);
}

#[test]
fn later_entries_replace_earlier_ones_except_full_directories() {
    let (dir, outcome) = check(&[("a", Symlink, "b"), ("a", Regular, "x"), ("b/", Directory, ""), ("b", Regular, "y")]);
    outcome.unwrap();
    let read = |name: &str| std::fs::read_to_string(dir.path().join("root").join(name)).unwrap();
    assert_eq!((read("a"), read("b")), ("x".to_owned(), "y".to_owned()));
    let (_dir, outcome) = check(&[("d/", Directory, ""), ("d/f", Regular, ""), ("d", Regular, "x")]);
    assert!(outcome.unwrap_err().to_string().starts_with("entry d: "));
}

#[test]
fn holes_of_a_sparse_file_count_as_bytes() {
    let entry = pax_entry("f", &[("GNU.sparse.size", "99999999999"), ("GNU.sparse.map", "0,0")], b"");
    let error = unpack_lowest(&entry, tempfile::tempdir().unwrap().path()).unwrap_err().to_string();
    assert!(error.contains("its files have more than 34359738368 bytes"), "{error}");
}

#[test]
fn a_layer_with_too_many_entries_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut usage = LayerUsage { bytes: 0, entries: ENTRIES_MAX - 1, next_disk_check: (u64::MAX, u64::MAX) };
    let tree = Tree::new(dir.path(), None).unwrap();
    usage.add(0, &tree).unwrap();
    assert!(usage.add(0, &tree).unwrap_err().to_string().contains("more than 2000000 entries"));
}

#[test]
fn zeros_are_written_as_holes() {
    use std::os::unix::fs::MetadataExt;
    let zeros = "\0".repeat(1 << 20);
    let (dir, outcome) = check(&[("zeros", Regular, &zeros), ("some", Regular, &format!("{zeros}x"))]);
    outcome.unwrap();
    let meta = |name: &str| std::fs::metadata(dir.path().join("root").join(name)).unwrap();
    assert_eq!((meta("zeros").len(), meta("some").len()), (1 << 20, (1 << 20) + 1));
    assert!(meta("zeros").blocks() < 16);
    assert!(std::fs::read(dir.path().join("root/some")).unwrap().ends_with(b"\0x"));
}

#[test]
fn a_decompression_bomb_is_stopped() {
    let bomb = io::BufReader::new(io::repeat(0).take(RATIO_FROM + 1));
    let result = io::copy(&mut HashingReader::new(bomb, Rc::new(Cell::new(1 << 20))), &mut io::sink());
    assert!(result.unwrap_err().to_string().contains("implausible for a layer"));
}

#[test]
fn times_are_parsed_with_their_fractions() {
    assert_eq!(parse_time(b"12.5"), Some(TimeSpec::new(12, 500_000_000)));
    assert_eq!(parse_time(b"7"), Some(TimeSpec::new(7, 0)));
    assert_eq!(parse_time(b"soon"), None);
}

#[test]
fn an_archive_may_end_without_padding() {
    let bytes = archive(&[("f", Regular, "last")]);
    let dir = tempfile::tempdir().unwrap();
    let unpacked = unpack_lowest(&bytes[..516], dir.path()).unwrap();
    assert_eq!(unpacked.diff_id, crate::Digest::of(&bytes[..516]));
    assert_eq!(std::fs::read_to_string(dir.path().join("f")).unwrap(), "last");
}

/// Builds an entry with an extended header, as pax archives have it.
fn pax_entry(path: &str, extensions: &[(&str, &str)], content: &[u8]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_pax_extensions(extensions.iter().map(|(key, value)| (*key, value.as_bytes()))).unwrap();
    let mut header = tar::Header::new_ustar();
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(content.len() as u64);
    builder.append_data(&mut header, path, content).unwrap();
    builder.into_inner().unwrap()
}

/// Every version of GNU tar's extension for a file of 10,000 bytes with data at 4,096 and 9,998.
#[test]
fn holes_of_sparse_files_are_filled() {
    let mut expected = vec![0; 10_000];
    expected[4096..4099].copy_from_slice(b"one");
    expected[9998..].copy_from_slice(b"ab");
    let mut with_map = b"2\n4096\n3\n9998\n2\n".to_vec();
    with_map.resize(512, 0);
    with_map.extend_from_slice(b"oneab");
    let piece = [("GNU.sparse.offset", "4096"), ("GNU.sparse.numbytes", "3")];
    let last = [("GNU.sparse.offset", "9998"), ("GNU.sparse.numbytes", "2")];
    let name = ("GNU.sparse.name", "d/f");
    let entries = [
        pax_entry("d/f", &[&[("GNU.sparse.size", "10000")][..], &piece, &last].concat(), b"oneab"),
        pax_entry(
            "d/GNUSparseFile.7/f",
            &[name, ("GNU.sparse.size", "10000"), ("GNU.sparse.map", "4096,3,9998,2")],
            b"oneab",
        ),
        pax_entry(
            "d/GNUSparseFile.7/f",
            &[("GNU.sparse.major", "1"), ("GNU.sparse.minor", "0"), name, ("GNU.sparse.realsize", "10000")],
            &with_map,
        ),
    ];
    for (version, entry) in ["0.0", "0.1", "1.0"].iter().zip(entries) {
        let dir = tempfile::tempdir().unwrap();
        unpack_lowest(&entry, dir.path()).unwrap();
        assert!(std::fs::read(dir.path().join("d/f")).unwrap() == expected, "version {version}");
        assert_eq!(std::fs::read_dir(dir.path().join("d")).unwrap().count(), 1, "version {version}");
    }
    for map in ["4096", "9998,2,4096,3", "9998,3", "x,y", "0,18446744073709551615,1,1"] {
        let entry = pax_entry("f", &[("GNU.sparse.size", "10000"), ("GNU.sparse.map", map)], b"oneab");
        let error = unpack_lowest(&entry, tempfile::tempdir().unwrap().path()).unwrap_err().to_string();
        assert!(error.contains("sparse file map is invalid"), "{map}: {error}");
    }
}

/// Such as `/var/log/lastlog` after `useradd` with a high user id. Compressed it is a thousandth of its size.
#[test]
fn a_long_file_of_zeros_is_unpacked() {
    use std::os::unix::fs::MetadataExt;
    const LENGTH: u64 = RATIO_FROM + (64 << 20);
    let mut header = tar::Header::new_gnu();
    header.set_path("lastlog").unwrap();
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(LENGTH);
    header.set_cksum();
    let layer = io::BufReader::with_capacity(1 << 17, header.as_bytes().chain(io::repeat(0).take(LENGTH)));
    let dir = tempfile::tempdir().unwrap();
    unpack(layer, LENGTH / 1000, dir.path(), None).unwrap().unwrap();
    let written = std::fs::metadata(dir.path().join("lastlog")).unwrap();
    assert!(written.len() == LENGTH && written.blocks() < 16, "{written:?}");
}

/// Layers of tools that write a file without its directories: the result is that of containerd.
#[test]
fn directories_without_an_entry_are_like_those_of_lower_layers() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    let dir = tempfile::tempdir().unwrap();
    let layers: Vec<PathBuf> = ["lowest", "middle", "upper"].iter().map(|name| dir.path().join(name)).collect();
    for (layer, tmp) in [(&layers[0], 0o1777), (&layers[1], 0o700)] {
        std::fs::create_dir_all(layer.join("home")).unwrap();
        std::fs::create_dir(layer.join("tmp")).unwrap();
        std::fs::set_permissions(layer.join("tmp"), std::fs::Permissions::from_mode(tmp)).unwrap();
    }
    std::fs::create_dir(layers[0].join("home/app")).unwrap();
    std::os::unix::fs::chown(layers[0].join("home/app"), Some(1000), Some(1001)).unwrap();
    xattr::set(layers[0].join("home/app"), "user.kind", b"app").unwrap();
    std::fs::write(layers[1].join("data"), "a file").unwrap();
    std::fs::create_dir(layers[0].join("data")).unwrap();
    std::fs::set_permissions(layers[0].join("data"), std::fs::Permissions::from_mode(0o700)).unwrap();
    std::fs::create_dir(&layers[2]).unwrap();
    let bytes = archive(&[
        ("tmp/seed", Regular, "x"),
        ("home/app/deep/conf", Regular, "x"),
        ("data/f", Regular, "x"),
        ("new/f", Regular, "x"),
    ]);
    let unpack_on = |lower| unpack(bytes.as_slice(), 0, &layers[2], lower).unwrap();
    assert_eq!(unpack_on(None), None, "the result depends on the layers below");
    std::fs::remove_dir_all(&layers[2]).unwrap();
    std::fs::create_dir(&layers[2]).unwrap();
    assert!(unpack_on(Some(LowerLayers::open(&layers[..2]).unwrap())).is_some());
    let found = |path: &str| {
        let found = std::fs::metadata(layers[2].join(path)).unwrap();
        (found.mode() & 0o7777, found.uid(), found.gid())
    };
    assert_eq!(found("tmp"), (0o700, 0, 0));
    assert_eq!(found("home/app"), (0o755, 1000, 1001));
    assert_eq!(xattr::get(layers[2].join("home/app"), "user.kind").unwrap().as_deref(), Some(&b"app"[..]));
    for default in ["home/app/deep", "data", "new"] {
        assert_eq!(found(default), (0o755, 0, 0), "{default}");
    }
}

#[test]
fn a_directory_of_an_old_archive_is_a_name_with_a_slash() {
    let mut header = tar::Header::new_old();
    header.set_path("d/").unwrap();
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(0);
    header.as_old_mut().linkflag = [0];
    header.set_cksum();
    let dir = tempfile::tempdir().unwrap();
    unpack_lowest(header.as_bytes(), dir.path()).unwrap();
    assert!(dir.path().join("d").is_dir());
}
