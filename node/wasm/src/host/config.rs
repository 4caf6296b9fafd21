//! `wasi:config`: the keys of granted ConfigMaps. Without a grant, the configuration is empty.

use wasmtime_wasi_config::WasiConfig;

use super::HostInterface;

pub(super) const WASI_CONFIG: HostInterface = HostInterface {
    names: &["wasi:config/store@0.2.0-rc.1"],
    link: |linker| wasmtime_wasi_config::add_to_linker(linker, |state| WasiConfig::new(&state.host.config)),
};
