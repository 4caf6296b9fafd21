//! Runs the target that `BIREME_FUZZ_TARGET` names with libFuzzer. `cargo xtask fuzz` builds and starts this program.
#![no_main]
#![allow(missing_docs, clippy::panic, reason = "entry points of libFuzzer; a missing target name is a usage error")]

use std::sync::OnceLock;

use libfuzzer_sys::fuzz_target;

static TARGET: OnceLock<&fuzz::Target> = OnceLock::new();

fn target() -> &'static fuzz::Target {
    let name = std::env::var("BIREME_FUZZ_TARGET").unwrap_or_default();
    if name == "mysql" {
        // libFuzzer's hook aborts even on the panics of `mysql_common` that the client catches. Others still end the run.
        drop(std::panic::take_hook());
    }
    fuzz::TARGETS.iter().find(|target| target.name == name).unwrap_or_else(|| {
        let names: Vec<&str> = fuzz::TARGETS.iter().map(|target| target.name).collect();
        panic!("BIREME_FUZZ_TARGET is \"{name}\": set it to one of {}", names.join(", "))
    })
}

fuzz_target!(|data: &[u8]| {
    (TARGET.get_or_init(target).run)(data);
});
