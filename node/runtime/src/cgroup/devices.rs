//! The devices that a container may open, as rules of cgroup v1 and as a BPF program for v2. Pure.

use runtime_contract::{DeviceKind, DeviceRule};

/// Devices of every container, by major and minor number (the kernel's `admin-guide/devices.txt`). The list is runc's.
const HARMLESS: [(u32, Option<u32>); 10] = [
    (1, Some(3)),    // null
    (1, Some(5)),    // zero
    (1, Some(7)),    // full
    (1, Some(8)),    // random
    (1, Some(9)),    // urandom
    (5, Some(0)),    // tty
    (5, Some(1)),    // console
    (5, Some(2)),    // ptmx
    (10, Some(200)), // net/tun, which needs CAP_NET_ADMIN
    (136, None),     // pseudo terminals
];

/// Returns the rules of every container. Creating any device file is harmless; only using it is not.
pub(super) fn default_rules() -> impl Iterator<Item = DeviceRule> {
    let rule = |kind, major, minor, access: &str| DeviceRule { kind, major, minor, access: access.to_owned() };
    let create = [DeviceKind::Character, DeviceKind::Block].map(|kind| rule(kind, None, None, "m"));
    create.into_iter().chain(HARMLESS.map(|(major, minor)| rule(DeviceKind::Character, Some(major), minor, "rwm")))
}

/// Formats a rule for the file `devices.allow` of cgroup v1.
pub(super) fn legacy_rule(DeviceRule { kind, major, minor, access }: &DeviceRule) -> String {
    let kind = if *kind == DeviceKind::Block { 'b' } else { 'c' };
    let [major, minor] =
        [major, minor].map(|number| number.map_or_else(|| "*".to_owned(), |number| number.to_string()));
    format!("{kind} {major}:{minor} {access}")
}

/// A BPF instruction, with the layout of the kernel's `struct bpf_insn` on little-endian machines.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct Instruction {
    opcode: u8,
    registers: u8,
    offset: i16,
    immediate: u32,
}

/// Opcodes for 32-bit operands (the kernel's `bpf/standardization/instruction-set`).
const LOAD: u8 = 0x61;
const SET: u8 = 0xb4;
const AND: u8 = 0x54;
const SHIFT_RIGHT: u8 = 0x74;
const SKIP_IF_DIFFERENT: u8 = 0x56;
const EXIT: u8 = 0x95;

/// Registers. The first two are given by the calling convention.
const RESULT: u8 = 0;
const REQUEST: u8 = 1;
const KIND: u8 = 2;
const MISSING_ACCESS: u8 = 3;
const MAJOR: u8 = 4;
const MINOR: u8 = 5;

/// Compiles rules to a program of the type `BPF_PROG_TYPE_CGROUP_DEVICE`. Each matching rule strikes its permissions from
/// the request, which is granted if none remains.
pub(super) fn program(rules: &[DeviceRule]) -> Vec<Instruction> {
    let instruction = |opcode, registers, offset, immediate| Instruction { opcode, registers, offset, immediate };
    let load = |register, offset| instruction(LOAD, REQUEST << 4 | register, offset, 0);

    // The first field of `struct bpf_cgroup_dev_ctx` has the access in its upper half, and the type in its lower one.
    let mut program = vec![
        load(KIND, 0),
        instruction(AND, KIND, 0, 0xffff),
        load(MISSING_ACCESS, 0),
        instruction(SHIFT_RIGHT, MISSING_ACCESS, 0, 16),
        load(MAJOR, 4),
        load(MINOR, 8),
    ];

    for DeviceRule { kind, major, minor, access } in rules {
        let kind = if *kind == DeviceKind::Block { 1 } else { 2 };
        let permissions = [('m', 1), ('r', 2), ('w', 4)].into_iter().filter(|(letter, _)| access.contains(*letter));
        let granted: u32 = permissions.map(|(_, bit)| bit).sum();

        // Built backwards, so that each comparison knows the distance to the next rule.
        let conditions = [(MINOR, *minor), (MAJOR, *major), (KIND, Some(kind))];
        let conditions = conditions.into_iter().filter_map(|(register, value)| Some((register, value?)));
        let comparisons = (1..)
            .zip(conditions)
            .map(|(distance, (register, value))| instruction(SKIP_IF_DIFFERENT, register, distance, value));
        let backwards: Vec<_> =
            [instruction(AND, MISSING_ACCESS, 0, !granted)].into_iter().chain(comparisons).collect();
        program.extend(backwards.into_iter().rev());
    }

    program.extend([
        instruction(SET, RESULT, 0, 0),
        instruction(SKIP_IF_DIFFERENT, MISSING_ACCESS, 1, 0),
        instruction(SET, RESULT, 0, 1),
        instruction(EXIT, 0, 0, 0),
    ]);
    program
}
