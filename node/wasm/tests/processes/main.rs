//! Tests of the compile child and the worker, which run in processes of their own. This executable has both roles.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    missing_docs,
    reason = "tests assert, and the worker role reports on its standard output"
)]

mod busy;
mod cache;
mod calls;
mod channels;
mod command;
mod compile;
mod dependencies;
mod features;
mod extended;
mod filters;
mod http;
mod instance_reuse;
mod load;
mod messaging;
mod named_imports;
mod otel;
mod overhead;
mod parallel;
mod postgres;
mod postgres_server;
mod preview3;
mod release_candidates;
mod requests;
mod route;
mod services;
mod shared;
mod spans;
mod sql;
mod storage;
mod streams;
mod support;
mod threads;
mod tls;
mod unimplemented;
mod worker;

use std::process::ExitCode;

use libtest_mimic::{Arguments, Trial};

/// Names tests after their functions.
macro_rules! trials {
    ($($module:ident :: $test:ident),* $(,)?) => {
        vec![$(Trial::test(concat!(stringify!($module), "::", stringify!($test)), || { $module::$test(); Ok(()) })),*]
    };
}

fn main() -> ExitCode {
    match std::env::args().nth(1).as_deref() {
        Some(wasm::COMPILE_ROLE) => return ExitCode::from(u8::try_from(wasm::child_main()).unwrap()),
        Some(worker::ROLE) => return worker::role_main(),
        Some(shared::ROLE) => return shared::role_main(),
        _ => {}
    }
    let measurements = trials![overhead::of_host_interfaces].into_iter().map(|trial| trial.with_ignored_flag(true));
    let of_servers = [load_trials(), busy_trials(), request_trials(), channel_trials(), filter_trials()];
    let trials = of_servers.into_iter().chain([compiler_trials(), feature_trials(), worker_trials(), host_trials()]);
    let trials = trials.flatten().chain(measurements);
    libtest_mimic::run(&Arguments::from_args(), trials.collect()).exit_code()
}

fn load_trials() -> Vec<Trial> {
    trials![
        load::untouched_memory_does_not_count,
        load::requests_wait_for_memory,
        load::growing_requests_do_not_block_each_other,
        load::a_request_beyond_the_limit_fails_alone,
        load::a_request_that_never_fits_is_told_to_retry,
        load::idle_instances_release_memory_for_others,
        load::a_thousand_streams_leave_room_for_requests,
        load::uploads_stay_within_the_memory_limit,
        load::uploads_that_guests_buffer_do_not_stall_the_server,
        load::a_probe_passes_a_full_queue,
        load::a_probe_passes_a_full_connection_limit,
        load::a_concurrency_that_cannot_be_provided_is_refused,
        shared::requests_of_a_dense_pod_wait_for_its_own_memory,
    ]
}

fn busy_trials() -> Vec<Trial> {
    trials![
        busy::requests_do_not_see_the_memory_of_earlier_ones,
        busy::all_concurrent_requests_get_an_instance,
        busy::spinning_requests_are_interrupted,
        busy::the_memory_limit_applies,
        busy::instances_are_rewound,
        busy::the_instance_is_released_without_load_and_created_again,
        parallel::very_slow_requests_use_all_allowed_cpus_and_time_out,
        parallel::requests_of_a_busy_server_are_handled_alike_on_other_threads,
        parallel::limits_and_reuse_keep_requests_on_one_thread,
    ]
}

fn channel_trials() -> Vec<Trial> {
    trials![
        channels::messages_are_the_same_as_with_http,
        channels::a_stalled_client_blocks_no_other_and_a_leaving_one_frees_its_permit,
        channels::limits_of_the_route_apply,
        channels::a_client_gets_the_response_to_an_upload_that_is_not_read,
        channels::a_cut_response_never_looks_complete,
        channels::a_stopping_server_finishes_the_requests_of_its_channel,
        channels::instances_per_connection_get_no_channel,
        channels::calls_of_another_worker_share_a_connection_and_survive_a_restart,
    ]
}

fn request_trials() -> Vec<Trial> {
    trials![
        requests::websocket_handshakes_are_refused_without_the_guest,
        requests::a_guest_gets_joined_cookies_and_the_clients_scheme,
        requests::the_scheme_of_wasi_0_2_is_the_clients,
        requests::the_target_needs_a_grant_and_the_proxy_does_not,
        requests::a_server_logs_that_its_command_is_not_called,
    ]
}

fn host_trials() -> Vec<Trial> {
    trials![
        messaging::handlers_reply_and_survive_failures_and_outages,
        messaging::a_handler_that_never_returns_is_stopped,
        messaging::sigterm_waits_for_the_message_in_progress,
        messaging::asynchronous_handlers_stream_their_bodies,
        messaging::missing_subscriptions_and_brokers_are_start_errors,
        messaging::spin_guests_use_granted_redis_servers_and_get_their_messages,
        shared::guests_handle_messages_from_redis,
        release_candidates::october_reaches_only_granted_hosts_and_stores,
        release_candidates::november_and_march_reach_only_granted_hosts,
        release_candidates::november_and_march_open_only_granted_databases,
        unimplemented::calls_return_an_error_that_names_the_function,
        unimplemented::calls_trap_if_no_error_can_hold_the_message,
        http::accesses_are_reported_in_metrics_and_at_the_exit,
        services::language_models_work_in_every_version_and_need_a_grant,
        services::mysql_and_mqtt_need_a_grant_in_every_version,
        extended::mariadb_works_in_every_version,
        extended::mosquitto_receives_messages_of_every_version_and_qos,
        extended::pgbouncer_works_in_transaction_mode,
        spans::spans_are_exported_in_batches_over_http,
        spans::nothing_is_exported_during_the_pause_that_a_collector_asks_for,
        spans::spans_are_flushed_at_shutdown_over_grpc,
        otel::spans_arrive_with_all_their_fields,
        otel::logs_arrive_with_the_containers_resource_over_grpc,
        otel::metrics_of_every_kind_arrive,
        otel::a_guests_span_is_between_the_server_span_and_the_client_span,
        otel::without_tracing_the_outer_span_is_the_callers,
        otel::a_guest_does_not_notice_a_dead_collector,
        otel::other_versions_are_exported_too,
        otel::unknown_functions_do_nothing_if_their_result_allows_it,
        shared::each_guest_has_its_own_collector,
        dependencies::only_the_parent_has_environment_files_and_sockets,
        dependencies::only_the_parent_has_stores_and_databases,
        dependencies::only_the_parent_sends_requests_also_behind_middleware,
        dependencies::no_import_of_any_guest_reaches_the_host,
        storage::each_interface_works_with_a_grant_only,
        storage::server_keeps_state_between_requests,
        storage::mistyped_label_does_not_open_an_empty_store,
        sql::sqlite_works_in_every_version_and_needs_a_grant,
        sql::earlier_minor_versions_link,
        postgres::postgresql_works_in_every_version_and_needs_a_grant,
    ]
}

fn filter_trials() -> Vec<Trial> {
    trials![
        filters::a_request_only_filter_decides_before_the_backend_gets_anything,
        filters::unread_bodies_do_not_pass_through_the_worker,
        filters::open_streams_hold_no_instance_and_outlast_the_worker,
        filters::one_connection_carries_hundreds_of_waiting_requests,
        filters::the_span_of_a_filter_is_the_parent_of_the_backend,
        filters::bodies_are_changed_as_streams_with_their_trailers,
        filters::heads_upgrades_and_expectations_work,
        filters::failures_have_their_statuses,
        filters::a_worker_that_is_late_hangs_or_dies_fails_its_requests,
        filters::a_worker_is_replaced_without_a_failed_request,
        filters::only_the_proxy_can_call_a_filter,
        filters::a_client_of_the_proxy_cannot_pose_as_the_proxy,
    ]
}

fn compiler_trials() -> Vec<Trial> {
    trials![
        compile::each_limit_stops_hostile_code,
        compile::invalid_code_returns_the_compilers_message,
        compile::oversized_artifacts_are_rejected,
        compile::compiler_is_confined,
        cache::compiled_code_survives_restart,
        cache::snapshots_share_their_code_and_keep_their_own_memories,
        cache::modified_code_is_compiled_again,
        cache::code_of_another_artifact_or_node_is_rejected,
        cache::key_is_private_and_persistent,
        cache::retain_removes_unused_code,
        cache::the_next_version_reuses_only_authentic_functions,
        cache::shrinking_removes_the_oldest_code,
    ]
}

fn feature_trials() -> Vec<Trial> {
    trials![
        compile::a_feature_that_is_off_is_named,
        features::commands_use_the_engines_default_features,
        features::a_component_with_a_large_table_serves_concurrent_requests,
        features::gc_heap_counts_against_the_memory_limit,
        features::a_complex_component_serves_concurrent_requests,
        features::a_server_of_wasi_0_2_can_use_asynchronous_features,
        named_imports::a_dependency_gets_a_named_import_only_if_it_inherits_its_interface,
        named_imports::an_export_of_the_interface_satisfies_a_named_import,
        named_imports::each_name_has_its_own_backend_and_needs_its_own_grant,
        threads::a_command_runs_threads_up_to_the_limit,
        threads::a_server_with_threads_serves_concurrent_requests,
    ]
}

fn worker_trials() -> Vec<Trial> {
    trials![
        command::component_gets_arguments_and_environment,
        command::guest_accesses_only_its_directories,
        command::the_first_directory_is_not_that_of_the_token,
        command::sockets_need_permission,
        command::configuration_and_secrets_are_available,
        command::module_prints_and_exits,
        command::trap_message_has_a_backtrace,
        command::memory_limit_applies,
        command::sigterm_stops_a_spinning_guest,
        command::unprivileged_worker_loads_its_code,
        command::missing_interface_is_reported,
        tls::a_guest_starts_tls_with_the_cas_of_its_container,
        calls::arguments_and_results_are_converted,
        calls::invalid_calls_are_explained,
        calls::failed_call_leaves_the_container_running,
        calls::each_call_has_a_new_instance_with_the_containers_grants,
        calls::cancelled_calls_end,
        calls::concurrent_calls_are_limited,
        calls::exports_of_a_server_can_be_called,
        calls::module_functions_take_numbers,
        http::each_request_has_a_new_instance,
        http::bodies_are_streamed_both_ways,
        instance_reuse::instances_are_reused_as_configured,
        instance_reuse::trapped_instance_is_not_reused,
        instance_reuse::idle_instances_are_dropped_for_new_connections,
        instance_reuse::full_queue_refuses_requests_at_once,
        http::credentials_in_a_url_are_sent_as_basic_authentication,
        http::outgoing_requests_need_permission,
        http::trace_context_is_passed_on,
        tls::tls_certificate_must_match_the_host,
        http::trap_fails_only_its_own_request,
        http::spinning_requests_do_not_delay_others,
        http::spinning_requests_time_out,
        http::idle_worker_sleeps_until_the_next_request,
        http::instances_share_one_memory_limit,
        http::http2_with_prior_knowledge_is_served,
        http::requests_need_a_host_since_http_1_1,
        http::sigterm_waits_for_running_requests,
        http::server_without_port_is_rejected,
        streams::body_parts_and_trailers_are_relayed_in_order,
        streams::a_client_gets_the_response_to_an_upload_that_is_not_read,
        streams::heads_that_the_ingress_admits_are_accepted,
        streams::a_head_response_has_no_body_over_http2,
        streams::pipelined_requests_are_answered_in_order,
        streams::aborted_response_looks_incomplete,
        streams::a_response_that_is_broken_off_counts_as_failed,
        streams::aborted_response_is_an_error_over_http2,
        streams::disconnected_client_frees_its_permit,
        streams::handler_can_outlast_its_client_and_keeps_its_permit,
        streams::handler_without_a_client_is_stopped_at_its_timeout,
        streams::instance_with_an_open_body_is_not_reused,
        streams::head_response_does_not_count_as_disconnect,
        preview3::command_prints_and_returns_its_result,
        preview3::service_responds_like_other_servers,
        preview3::service_instances_are_reused,
        preview3::entry_point_of_0_3_is_preferred,
        preview3::work_goes_on_after_the_response,
        preview3::work_after_the_response_times_out,
        preview3::spinning_service_times_out,
        preview3::service_requests_need_permission,
        shared::guests_do_not_affect_each_other,
        shared::each_guest_has_its_own_arguments_directories_and_output,
        shared::guests_use_the_engines_default_features,
        shared::outgoing_connections_use_the_shims_sockets,
        shared::each_guest_has_its_own_cas,
        shared::killing_a_guest_closes_its_connections,
    ]
}
