//! Tests of the runtime on the real kernel: sandboxes, containers of both kinds, restarts, crashes and leaks, as an
//! agent sees them.
//!
//! The runtime executes this program in its hidden roles, so `main` first checks for a role, which libtest cannot.
//! The filter `bench` measures instead. Needs root and `/bin/busybox` (package `busybox-static`).

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert")]
#![allow(clippy::print_stdout, reason = "the report of the checks")]
#![allow(missing_docs, reason = "tests")]

mod bench;
mod compilation;
mod crashes;
mod dense;
mod escapes;
mod garbage;
mod images;
mod layer_access;
mod leaks;
mod linux;
mod network;
mod node;
mod sessions;
mod sys;
mod upgrades;
mod wasm;
mod wasm_files;

use std::process::ExitCode;
use std::sync::Arc;

use libtest_mimic::{Arguments, Trial};
use tokio::runtime::Runtime;

/// A named check, with a tokio runtime to block on.
type Check = (&'static str, fn(&Runtime));

/// Creates a list of asynchronous checks with their names.
macro_rules! checks {
    ($($module:ident: $($name:ident)*;)*) => {
        [$($((concat!(stringify!($module), "::", stringify!($name)),
              (|tokio: &Runtime| tokio.block_on($module::$name())) as fn(&Runtime)),)*)*]
    };
}

/// All checks.
const CHECKS: &[Check] = &checks! {
    linux:
        a_container_logs_its_output_and_exits
        a_container_gets_its_environment_and_files
        a_container_is_stopped_by_signal_and_then_killed
        exec_sync_returns_output_and_exit_code
        a_pod_can_share_its_processes
        a_container_beyond_its_memory_limit_is_killed
        a_failed_start_is_reported;
    images:
        images_of_all_builders_run_as_with_containerd
        image_volumes_are_writable_in_a_read_only_container
        a_module_that_was_pushed_without_its_type_runs;
    layer_access:
        a_digest_gives_no_access_to_a_blob
        a_diff_id_gives_no_access_to_a_layer
        wasm_and_the_files_of_spin_applications_stay_private
        a_download_in_progress_is_shared_only_with_access
        accessible_layers_are_downloaded_once
        a_manifest_from_a_mirror_gives_no_access_to_blobs_of_the_registry
        the_built_in_registry_gives_access_only_to_what_was_pushed
        content_of_unknown_origin_stays_usable_and_is_verified_once;
    garbage:
        unused_images_are_removed_while_a_pull_waits_for_its_registry;
    wasm:
        a_wasm_container_prints_and_exits
        a_trap_is_reported_with_a_backtrace
        missing_imports_are_reported
        a_wasm_container_serves_http
        a_busy_wasm_server_resets_instances_by_its_own_page_map
        a_confined_wasm_server_starts_threads_for_slow_requests
        a_busy_wasm_container_can_be_stopped
        a_wasm_worker_is_unprivileged
        artifacts_are_compiled_again_after_an_upgrade
        removing_an_image_removes_its_compiled_code;
    compilation:
        concurrent_pulls_wait_for_the_compiler_of_a_cancelled_one
        containers_that_start_after_an_upgrade_wait_for_one_compiler;
    wasm_files:
        a_guest_sees_its_images_files_and_volumes_in_them
        single_files_and_nested_volumes_need_no_files_in_the_image
        a_guest_has_a_writable_tmp
        images_of_an_earlier_release_get_their_files;
    crashes:
        pods_survive_an_agent_restart
        interrupted_creations_leave_no_cgroups
        exits_without_a_running_agent_are_reported
        the_death_of_a_shim_ends_its_pod
        a_dead_zygote_is_replaced
        an_ephemeral_node_leaves_no_processes
        cleanup_removes_a_running_node;
    upgrades:
        shims_of_an_earlier_release_are_managed
        a_pod_with_another_wasm_engine_gets_a_new_sandbox
        an_unsupported_shim_starts_no_further_container
        a_cri_sandbox_with_another_wasm_engine_is_not_ready
        only_a_shared_worker_of_the_same_binary_gets_containers
        a_shared_worker_with_another_wasm_engine_gets_no_containers
        shims_of_a_newer_release_are_left_alone;
    dense:
        dense_pods_share_a_process_but_no_network
        dense_containers_behave_like_others
        the_end_of_a_shared_worker_ends_all_its_containers
        dense_pods_survive_an_agent_restart
        an_idle_shared_worker_is_removed;
    sessions:
        exec_connects_standard_streams
        exec_can_have_a_terminal
        a_disconnect_ends_a_command_and_its_children
        port_forward_reaches_a_pods_ports
        clients_can_attach_to_a_terminal_and_leave
        a_client_detaches_when_its_input_ends
        an_interactive_container_waits_for_its_client
        a_server_does_not_wait_for_attached_clients
        exec_in_a_wasm_container_reads_files_and_calls_exports;
    escapes:
        privileged_containers_cannot_write_the_runtimes_program;
    leaks:
        fifty_sandboxes_leave_no_resources;
};

fn main() -> ExitCode {
    compilation::observe_if_compiler();
    if let Some(code) = runtime::roles::run_if_role() {
        std::process::exit(code);
    }
    assert!(nix::unistd::geteuid().is_root(), "these checks create namespaces, mounts and cgroups: run them as root");
    assert!(std::path::Path::new("/bin/busybox").exists(), "these checks run busybox: install busybox-static");
    crypto::provider().install_default().expect("the first provider");

    // The checks count the resources of this process, so they run one at a time.
    let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime");
    if arguments.filter.as_deref() == Some("bench") {
        tokio.block_on(bench::start_run_and_exit());
        return ExitCode::SUCCESS;
    }

    let tokio = Arc::new(tokio);
    let trials = CHECKS.iter().map(|&(name, check)| {
        let tokio = Arc::clone(&tokio);
        Trial::test(name, move || {
            check(&tokio);
            Ok(())
        })
    });
    // Dropping the runtime would wait for the blocking tasks of a failed check.
    libtest_mimic::run(&arguments, trials.collect()).exit()
}
