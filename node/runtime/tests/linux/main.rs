//! Tests of containers on the real kernel. Each check starts processes in namespaces and cgroups of its own and
//! inspects them as a user would.
//!
//! A launch needs a single-threaded caller, which libtest is not. So this file has its own `main`, which runs the
//! checks on the main thread. Needs root and `/bin/busybox` (package `busybox-static`).

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests assert")]
#![allow(clippy::print_stdout, reason = "the report of the checks")]
#![allow(missing_docs, reason = "tests")]

mod cgroups;
mod devices;
mod environment;
mod escapes;
mod exec;
mod identity;
mod mount_attacks;
mod pod;
mod running;
mod sys;
mod users;
mod vm;
mod volumes;
mod worker_filter;

use std::process::ExitCode;
use std::sync::Once;

use libtest_mimic::{Arguments, ColorSetting, Trial};

/// A named check.
type Check = (&'static str, fn());

/// Creates a list of checks with their names.
macro_rules! checks {
    ($($module:ident: $($name:ident)*;)*) => {
        [$($((concat!(stringify!($module), "::", stringify!($name)), $module::$name as fn()),)*)*]
    };
}

/// All checks that run on the machine itself.
const CHECKS: &[Check] = &checks! {
    cgroups:
        limits_can_be_set_and_removed
        kill_all_kills_every_process
        a_frozen_cgroup_uses_no_cpu_time
        removing_a_cgroup_twice_succeeds;
    running:
        a_container_returns_its_exit_code_and_output
        a_container_gets_its_environment_and_directory
        missing_commands_are_reported
        a_container_has_its_own_processes_and_host_name
        a_container_can_have_a_terminal
        a_container_can_have_a_hundred_layers
        containers_can_share_a_process_namespace
        the_init_process_is_a_process_of_the_container
        resource_limits_do_not_depend_on_those_of_the_node
        a_container_leaves_no_mounts_or_descriptors;
    environment:
        programs_find_the_containers_limits
        containers_of_a_pod_share_memory
        memory_of_the_node_is_shared_on_request
        programs_for_32_bit_run;
    identity:
        the_process_has_the_configured_user
        capabilities_and_new_privileges_are_set
        seccomp_refuses_privileged_system_calls
        a_seccomp_profile_file_is_applied
        run_as_non_root_refuses_root;
    escapes:
        protected_paths_are_masked_or_read_only
        mounts_do_not_follow_links_out_of_the_container
        executing_the_nodes_own_program_is_refused
        a_program_opened_read_only_cannot_be_written
        no_descriptor_of_the_node_is_inherited;
    devices:
        only_harmless_devices_can_be_opened
        privileged_containers_can_open_all_devices
        a_device_can_be_write_only
        rules_allow_devices_by_their_numbers;
    cgroups:
        exceeding_the_memory_limit_kills_the_container
        an_oom_kill_can_spare_the_other_processes
        the_process_limit_prevents_forks;
    users:
        root_in_the_pod_is_unprivileged_on_the_node
        containers_with_user_namespaces_work_as_usual
        capabilities_do_not_apply_outside_the_pod
        capabilities_apply_to_the_pods_network_and_host_name;
    volumes:
        read_only_mounts_can_include_submounts
        mounts_on_links_create_what_the_links_name
        an_image_without_layers_runs_the_program_of_a_volume
        later_mounts_propagate_as_configured;
    mount_attacks:
        masks_do_not_come_from_the_image
        kernel_file_systems_are_not_mounted_through_links
        mounts_over_proc_are_refused
        the_runtimes_processes_cannot_be_inspected
        cgroups_of_the_node_cannot_be_changed
        unmasked_proc_has_no_masked_paths
        the_default_app_armor_profile_confines_containers;
    worker_filter:
        the_worker_filter_refuses_dangerous_system_calls
        the_worker_filter_allows_only_internet_sockets;
    exec:
        exec_joins_the_containers_namespaces
        exec_can_have_its_own_terminal
        exec_works_after_a_container_has_enabled_controllers
        exec_returns_output_and_exit_code;
};

fn main() -> ExitCode {
    let in_pod = CHECKS.iter().map(|&(name, check)| {
        static ENTER_POD: Once = Once::new();
        Trial::test(name, move || {
            ENTER_POD.call_once(pod::enter);
            check();
            Ok(())
        })
    });
    if vm::is_first_process() {
        vm::set_up();
        let arguments = Arguments { test_threads: Some(1), color: Some(ColorSetting::Never), ..Arguments::default() };
        vm::report_and_restart(libtest_mimic::run(&arguments, in_pod.collect()).num_failed);
    }

    // Runs first, because the other checks leave this process in namespaces and non-dumpable.
    let in_vm = Trial::test("vm::every_check_passes_on_cgroup_v2_alone", || {
        vm::every_check_passes_on_cgroup_v2_alone();
        Ok(())
    });
    let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
    libtest_mimic::run(&arguments, std::iter::once(in_vm).chain(in_pod).collect()).exit_code()
}
