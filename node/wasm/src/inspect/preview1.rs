//! Functions that a core module can import.

/// Module name of WASI preview 1.
pub(super) const PREVIEW1: &str = "wasi_snapshot_preview1";

/// Module name of its predecessor.
pub(crate) const PREVIEW0: &str = "wasi_unstable";

/// Functions of both versions, separated by spaces.
const FUNCTIONS: &str = "args_get args_sizes_get environ_get environ_sizes_get clock_res_get clock_time_get fd_advise \
    fd_allocate fd_close fd_datasync fd_fdstat_get fd_fdstat_set_flags fd_fdstat_set_rights \
    fd_filestat_get fd_filestat_set_size fd_filestat_set_times fd_pread fd_prestat_get \
    fd_prestat_dir_name fd_pwrite fd_read fd_readdir fd_renumber fd_seek fd_sync fd_tell fd_write \
    path_create_directory path_filestat_get path_filestat_set_times path_link path_open \
    path_readlink path_remove_directory path_rename path_symlink path_unlink_file poll_oneoff \
    proc_exit proc_raise sched_yield random_get sock_recv sock_send sock_shutdown";

/// The function that preview 1 added.
const SOCK_ACCEPT: &str = "sock_accept";

/// Whether workers link the import `module::name`.
pub(super) fn is_linked(import: &str) -> bool {
    match import.split_once("::") {
        Some((PREVIEW1, SOCK_ACCEPT)) => true,
        Some((PREVIEW0 | PREVIEW1, name)) => FUNCTIONS.split(' ').any(|function| function == name),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use wasmtime::{Engine, Linker, Store};
    use wasmtime_wasi::WasiCtxBuilder;
    use wasmtime_wasi::p1::WasiP1Ctx;

    use wasm_host::Abi;

    use super::*;
    use crate::engine::{EngineKind, config};

    #[test]
    fn known_functions_are_exactly_the_linked_ones() {
        let engine = Engine::new(&config(EngineKind::Worker, Abi::Sync)).unwrap();
        let mut linker = Linker::<WasiP1Ctx>::new(&engine);
        wasmtime_wasi::p0::add_to_linker_async(&mut linker, |context| context).unwrap();
        wasmtime_wasi::p1::add_to_linker_async(&mut linker, |context| context).unwrap();

        let mut store = Store::new(&engine, WasiCtxBuilder::new().build_p1());
        let linked: Vec<String> =
            linker.iter(&mut store).map(|(module, name, _)| format!("{module}::{name}")).collect();
        assert!(linked.iter().all(|import| is_linked(import)), "{linked:?}");
        assert_eq!(linked.len(), FUNCTIONS.split(' ').count() * 2 + 1);
    }
}
