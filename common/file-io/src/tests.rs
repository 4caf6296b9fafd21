//! Tests of the tar reader and of replacing files.

use std::fs;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{MetadataExt, symlink};

use tar::EntryType;

use super::*;

/// A size above the limit of headers, and a multiple of tar's block size.
const LARGE: u64 = 2 << 20;

fn entry(kind: EntryType, size: u64) -> impl Read {
    let mut header = tar::Header::new_gnu();
    header.set_path("name").unwrap();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_cksum();
    io::Cursor::new(*header.as_bytes()).chain(io::repeat(b'a').take(size))
}

fn sizes(archive: impl Read) -> Result<Vec<u64>, ErrorKind> {
    let mut reader = TarReader::new(archive);
    reader.entries().unwrap().map(|entry| entry.map(|entry| entry.size()).map_err(|error| error.kind())).collect()
}

#[test]
fn oversized_headers_of_every_kind_are_refused() {
    for kind in [EntryType::GNULongName, EntryType::GNULongLink, EntryType::XHeader, EntryType::XGlobalHeader] {
        let archive =
            entry(EntryType::Regular, 2 * LARGE).chain(entry(kind, LARGE)).chain(entry(EntryType::Regular, 0));
        assert_eq!(sizes(archive), Err(ErrorKind::FileTooLarge), "{kind:?}");
    }
}

#[test]
fn unread_content_is_skipped_but_must_be_complete() {
    let archive = || entry(EntryType::Regular, LARGE).chain(entry(EntryType::Regular, 512));
    assert_eq!(sizes(archive()), Ok(vec![LARGE, 512]));
    assert_eq!(sizes(archive().take(LARGE)), Err(ErrorKind::UnexpectedEof));
}

#[test]
fn only_the_padding_of_the_last_entry_may_be_missing() {
    let archive = || entry(EntryType::Regular, 512).chain(entry(EntryType::Regular, 10));
    assert_eq!(sizes(archive()), Ok(vec![512, 10]));
    assert_eq!(sizes(archive().take(3 * 512 + 9)), Err(ErrorKind::UnexpectedEof));
}

#[test]
fn a_write_replaces_the_file_and_does_not_follow_a_leftover_link() {
    let dir = tempfile::tempdir().unwrap();
    let [path, leftover, other] = ["a.json", "a.json.new", "other"].map(|name| dir.path().join(name));
    let state = || (fs::read_to_string(&path).unwrap(), fs::metadata(&path).unwrap().mode() & 0o777);

    write_atomically(&path, b"public", 0o644).unwrap();
    assert_eq!(state(), ("public".to_owned(), 0o644));

    symlink(&other, &leftover).unwrap();
    write_durably(&path, b"key", OWNER_ONLY).unwrap();
    assert_eq!(state(), ("key".to_owned(), 0o600));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn pax_records_may_have_any_bytes_and_belong_to_one_entry() {
    let records: [(&str, &[u8]); 2] = [("SCHILY.xattr.security.capability", b"\x01\n\n 9 a=b\n"), ("comment", b"")];
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_pax_extensions(records).unwrap();
    for name in ["long/".repeat(40) + "name", "plain".to_owned()] {
        let mut header = tar::Header::new_gnu();
        header.set_size(0);
        builder.append_data(&mut header, name, io::empty()).unwrap();
    }

    let archive = builder.into_inner().unwrap();
    let mut reader = TarReader::new(&archive[..]);
    let mut entries = reader.entries().unwrap().map(Result::unwrap);
    assert_eq!(entries.next().unwrap().pax_records().unwrap(), records.map(|(key, value)| (key.as_bytes(), value)));
    assert_eq!(entries.next().unwrap().pax_records().unwrap(), []);
}
