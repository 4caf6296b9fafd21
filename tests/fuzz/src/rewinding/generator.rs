//! Generates components that report all their state, and then change it.

use std::fmt::Write;

use wasm::Abi;

/// Kinds of requests of a component, and the maximum number of statements of each.
const REQUESTS: u32 = 6;
const STATEMENTS_MAX: u32 = 7;

/// Decisions that are taken from the input. They are zero after its end.
pub(super) struct Choices<'a>(std::slice::Iter<'a, u8>);

impl<'a> Choices<'a> {
    pub(super) fn new(data: &'a [u8]) -> Self {
        Self(data.iter())
    }

    pub(super) fn below(&mut self, end: u32) -> u32 {
        self.0.next().map_or(0, |byte| u32::from(*byte) % end)
    }

    fn one_in(&mut self, count: u32) -> bool {
        self.below(count) == count - 1
    }

    fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.below(options.len().try_into().unwrap()) as usize]
    }
}

pub(super) struct Program {
    pub(super) text: String,
    pub(super) abi: Abi,
    /// Number of kinds of requests.
    pub(super) requests: u32,
    /// Whether it has only instructions whose effects can be undone.
    pub(super) is_restorable: bool,
}

/// Statements whose effects cannot be undone.
const UNRESTORABLE: [&str; 7] = [
    "(table.set $table (i32.const 1) (ref.func $observe))",
    "(drop (table.grow $table (ref.null func) (i32.const 1)))",
    "(table.fill $table (i32.const 0) (ref.null func) (i32.const 2))",
    "(table.copy $table $table (i32.const 1) (i32.const 0) (i32.const 1))",
    "(table.init $table $elements (i32.const 1) (i32.const 0) (i32.const 1))",
    "(elem.drop $elements)",
    "(memory.init $own $data (i32.const 9) (i32.const 0) (i32.const 4)) (data.drop $data)",
];

/// Statements that create a handle, and keep or drop it.
const HANDLES: [&str; 9] = [
    "(call $consume (call $seen (call $one)))",
    "(drop (call $seen (call $one)))",
    "(call $drop-first (call $seen (call $one)))",
    // These change the order of the free slots.
    "(local.set $a (call $seen (call $one))) (call $seen (call $one)) (call $drop-first (local.get $a)) call $drop-first",
    "(local.set $a (call $seen (call $new (i32.const 5)))) (call $one) (call $drop (local.get $a)) call $drop-first",
    "(call $either (i32.const 1) (i32.const 64)) (drop (call $seen (i32.load (i32.const 72))))",
    "(call $either (i32.const 0) (i32.const 64)) (drop (call $seen (i32.load (i32.const 68))))",
    "(call $either (i32.const 1) (i32.const 64)) (call $drop-second (call $seen (i32.load (i32.const 72))))",
    "(call $many (i32.const 3) (i32.const 64)) (call $log (call $hash-shared))",
];

/// Statements that leave state behind for which an instance is dropped, or that end the request early.
const RARE: [&str; 7] = [
    "(drop (call $seen (call $new (i32.const 5))))",
    "(call $many (i32.const 70) (i32.const 64)) (call $log (call $hash-shared))",
    "(call $drop-first (i32.const 2))",
    "(call $drop-second (i32.const 3))",
    "(call $log (i64.load $own (i32.const 0x40000)))",
    "unreachable",
    "(call $wait)",
];

/// Statements of the asynchronous ABI.
const ASYNC: [&str; 4] = [
    "(call $log (i64.extend_i32_u (call $context))) (call $set-context (i32.const 9))",
    "(drop (call $seen (call $new-set)))",
    "(call $drop-set (call $seen (call $new-set)))",
    "(call $log (call $new-stream))",
];

/// Statements of the start function.
const STARTS: [&str; 8] = [
    "",
    ";;ASYNC (call $set-context (i32.const 1)) (call $drop-set (call $new-set))",
    "(global.set $kept (call $new (i32.const 1)))",
    "(i64.store $own (i32.const 0x1008) (i64.const 77)) (global.set $i64 (i64.const 5))",
    "(drop (memory.grow $own (i32.const 1))) (i32.store $own (i32.const 0x20010) (i32.const 3))",
    "(memory.fill $own (i32.const 0x1000) (i32.const 0) (i32.const 16))",
    "(global.set $seed (call $random))",
    "(global.set $i32 (call $new (i32.const 1))) (call $new (i32.const 2)) (call $drop (global.get $i32)) call $drop",
];

impl Program {
    pub(super) fn generate(choices: &mut Choices) -> Self {
        let abi = choices.pick(&Abi::ALL);
        let (is_nested, has_gc_heap, is_restorable) = (choices.one_in(4), choices.one_in(16), !choices.one_in(8));
        let start = choices.pick(&STARTS);

        let mut requests = String::new();
        for request in 0..REQUESTS {
            write!(requests, "(if (i32.eq (call $request) (i32.const {request})) (then").unwrap();
            if !choices.one_in(3) {
                requests += " (call $drop-first (local.get 0))";
            }
            for _ in 0..choices.below(STATEMENTS_MAX) {
                write!(requests, "\n  {}", statement(choices, abi)).unwrap();
            }
            if !is_restorable && request == 0 {
                requests += choices.pick(&UNRESTORABLE);
            }
            requests += "))\n";
        }

        let mut text = include_str!("component.wat").replace(";;START", start).replace(";;REQUESTS", &requests);
        for (marker, is_used) in [(";;ASYNC", abi == Abi::Async), (";;GC", has_gc_heap)] {
            text = if is_used { text.replace(marker, "") } else { text };
        }
        let host = include_str!("host.wat");
        let text = if is_nested {
            let instance = r#"(instance $part (instantiate $guest (with "host" (instance $host))))"#;
            format!(
                r#"(component {host} (component $guest {host} {text}) {instance} (export "run" (func $part "run")))"#
            )
        } else {
            format!("(component {host} {text})")
        };
        Self { text, abi, requests: REQUESTS, is_restorable }
    }
}

fn statement(choices: &mut Choices, abi: Abi) -> String {
    let (memory, value) = (choices.pick(&["$own", "$shared"]), choices.below(256));
    let size = format!("(i32.mul (memory.size {memory}) (i32.const 0x10000))");
    match choices.below(16) {
        0..=2 => {
            let address = choices.pick(&[0x100, 0xffc, 0x1008, 0x8000, 0x1_fff0, 0x2_0010, 0x2_8000, 0x4_0000]);
            format!("(i64.store {memory} (i32.rem_u (i32.const {address}) {size}) (i64.const {value}))")
        }
        3 => format!("(memory.fill {memory} (i32.const 0x800) (i32.const {value}) (i32.sub {size} (i32.const 0x800)))"),
        // The largest growth is more than stays resident.
        4 | 5 => format!("(drop (call $seen (memory.grow {memory} (i32.const {}))))", choices.pick(&[0, 1, 1, 3, 70])),
        6 => {
            let ty = choices.pick(&["i32", "i64", "f32", "f64"]);
            format!("(global.set ${ty} ({ty}.add (global.get ${ty}) ({ty}.const {value})))")
        }
        7 => format!("(global.set $v128 (v128.const i32x4 {value} 1 2 {value}))"),
        8 => "(call $use-seed (call $random))".to_owned(),
        9 if choices.one_in(2) => choices.pick(&RARE).to_owned(),
        10 if abi == Abi::Async => choices.pick(&ASYNC).to_owned(),
        _ => choices.pick(&HANDLES).to_owned(),
    }
}
