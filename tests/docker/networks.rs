//! Docker's networks. The scenarios are `docker/networks.sh`, and the functions in `docker/bridges.sh`.

mod model;

use crate::docker::{run, start};

fn run_step(step: &str) {
    run(&mut start(|_| String::new()), &format!(". $SCENARIOS/bridges.sh; {step}"), &[]);
}

#[test]
fn networks_isolate_and_name_containers_and_volumes_outlive_them() {
    run(&mut start(|_| String::new()), ". $SCENARIOS/networks.sh", &[]);
}

#[test]
fn a_network_is_a_link_on_which_any_address_and_port_53_work() {
    run_step("use_the_link");
}

#[test]
fn the_options_of_bridges_and_macvlans_take_effect() {
    run_step("use_options");
}

#[test]
fn containers_reach_services_and_the_outside_and_others_reach_only_published_ports() {
    run_step("cross_the_node");
}

#[test]
fn subnets_come_from_the_pools_and_avoid_the_routes_of_the_machine() {
    let mut cluster = start(|_| "  addressPools: [{base: 198.18.0.0/22, size: 24}]\n".to_owned());
    run(&mut cluster, ". $SCENARIOS/bridges.sh; allocate_subnets", &[]);
}

#[test]
fn upgraded_containers_keep_running_and_reach_restarted_neighbours() {
    let mut cluster = start(|_| String::new());
    for step in ["start_neighbours", "restart_neighbours"] {
        run(&mut cluster, &format!(". $SCENARIOS/bridges.sh; {step}"), &[]);
        cluster.stop();
        cluster.restart();
    }
    run(&mut cluster, ". $SCENARIOS/bridges.sh; restart_the_rest", &[]);
}

/// With `DOCKER_PEER` set to the socket of Docker's daemon, this checks the model instead. The test must then run in that
/// daemon's network namespace.
#[test]
fn random_changes_leave_the_connections_and_names_of_the_model() {
    let seed = std::env::var("MODEL_SEED").map_or(1, |seed| seed.parse().unwrap());
    let script = format!(". $SCENARIOS/bridges.sh\n{}", model::script(seed));
    match std::env::var("DOCKER_PEER") {
        Ok(socket) => model::run_against(&socket, &script),
        Err(_) => run(&mut start(|_| String::new()), &script, &[]),
    }
}
