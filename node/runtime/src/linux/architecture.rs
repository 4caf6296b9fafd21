//! Finds the CPU architecture of a program, to explain why the kernel has refused it.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Bytes of a file that the kernel reads to recognize its format (`BINPRM_BUF_SIZE`).
const HEADER_SIZE: u64 = 256;
/// Names that images use for the values of `e_machine` in an ELF header.
const MACHINES: [(u16, &str); 8] = [
    (3, "386"),
    (21, "ppc64le"),
    (22, "s390x"),
    (40, "arm"),
    (62, "amd64"),
    (183, "arm64"),
    (243, "riscv64"),
    (258, "loong64"),
];

/// Returns the architecture of a program, or of a script's interpreter, if it is not that of this machine.
pub(super) fn foreign(program: &Path) -> Option<&'static str> {
    let header = read_header(program)?;
    let architecture = match interpreter(&header) {
        Some(interpreter) => of_elf(&read_header(interpreter)?),
        None => of_elf(&header),
    };
    architecture.filter(|name| *name != registry_client::manifest::host_architecture())
}

fn read_header(path: &Path) -> Option<Vec<u8>> {
    let mut header = Vec::new();
    File::open(path).ok()?.take(HEADER_SIZE).read_to_end(&mut header).ok()?;
    Some(header)
}

fn interpreter(header: &[u8]) -> Option<&Path> {
    let word = header.strip_prefix(b"#!")?.trim_ascii_start().split(u8::is_ascii_whitespace).next()?;
    Some(Path::new(OsStr::from_bytes(word)))
}

fn of_elf(header: &[u8]) -> Option<&'static str> {
    const BYTE_ORDER: usize = 5;
    const BIG_ENDIAN: u8 = 2;
    const MACHINE: usize = 18;

    let bytes = *header.get(MACHINE..).filter(|_| header.starts_with(b"\x7fELF"))?.first_chunk()?;
    let is_big_endian = header.get(BYTE_ORDER) == Some(&BIG_ENDIAN);
    let machine = if is_big_endian { u16::from_be_bytes(bytes) } else { u16::from_le_bytes(bytes) };
    MACHINES.iter().find(|(number, _)| *number == machine).map(|(_, name)| *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_programs_and_scripts_of_other_architectures_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let check = |name: &str, contents: &[u8]| {
            std::fs::write(directory.path().join(name), contents).unwrap();
            foreign(&directory.path().join(name))
        };
        let elf = |order: u8, machine: [u8; 2]| [&b"\x7fELF\x02"[..], &[order], &[0; 12], &machine].concat();

        assert_eq!(check("riscv", &elf(1, [243, 0])), Some("riscv64"));
        assert_eq!(check("mainframe", &elf(2, [0, 22])), Some("s390x"));
        let script = format!("#! {}/riscv -e\ntrue\n", directory.path().display());
        assert_eq!(check("script", script.as_bytes()), Some("riscv64"));

        assert_eq!(foreign(&std::env::current_exe().unwrap()), None);
        assert_eq!(check("truncated", b"\x7fELF\x02\x01"), None);
        assert_eq!(check("text", b"a script without a first line\n"), None);
    }
}
