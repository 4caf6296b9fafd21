//! The volumes of Docker's containers and services. The steps of the scenarios are the functions in `docker/volumes.sh`.

use crate::docker::{run, start};

/// Runs steps in a new cluster, which is restarted between them.
fn run_with_restarts(steps: &[&str]) {
    let mut cluster = start(|_| String::new());
    let data = cluster.data().join("node/docker").display().to_string();

    for (index, step) in steps.iter().enumerate() {
        if index > 0 {
            cluster.stop();
            cluster.restart();
        }
        run(&mut cluster, &format!(". $SCENARIOS/volumes.sh; {step}"), &[("ENGINE_DATA", &data)]);
    }
}

#[test]
fn services_mount_existing_volumes_and_populate_new_ones() {
    run_with_restarts(&["share_volumes", "release_volumes"]);
}

#[test]
fn lost_storage_is_refused_until_the_loss_is_accepted() {
    run_with_restarts(&["lose_storage", "accept_losses"]);
}

#[test]
fn an_interrupted_copy_of_image_files_is_completed() {
    run_with_restarts(&["interrupt_copies"]);
}

#[test]
fn file_systems_are_mounted_while_in_use_and_subpaths_stay_inside_their_volume() {
    run_with_restarts(&["mount_file_systems", "unmount_file_systems"]);
}

#[test]
fn upgraded_stacks_keep_their_data_until_the_user_chooses() {
    run_with_restarts(&["fill_both_volumes", "choose_a_volume"]);
}
