//! The hidden roles of the binary.
//!
//! `main` calls [`run_if_role`] before any thread or async runtime exists. Each role is one process: the zygote is
//! long-lived, `inspect`, `compile` and `unpack` are short-lived, confined children that process untrusted bytes. Shims
//! and workers are forks of the zygote and need no role.

/// `argv[1]` of the zygote.
pub const ZYGOTE: &str = "zygote";

/// Runs the hidden role in `argv[1]` and returns its exit code; `None` if this is a normal start.
///
/// Call it first in `main`, while the process has one thread.
pub fn run_if_role() -> Option<i32> {
    let mut arguments = std::env::args_os().skip(1);
    let role = arguments.next()?;
    if role == ZYGOTE {
        return Some(crate::zygote::main());
    }
    if role == wasm::COMPILE_ROLE {
        return Some(wasm::child_main());
    }
    if role == crate::images::inspector::ROLE {
        return Some(crate::images::inspector::child_main());
    }
    if role == registry_client::unpack::ROLE {
        let arguments: Vec<String> = arguments.filter_map(|argument| argument.into_string().ok()).collect();
        return Some(registry_client::unpack::child_main(&arguments));
    }
    None
}
