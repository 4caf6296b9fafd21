//! The Docker Engine API, driven by the real `docker` and `docker compose`. The scenarios are the scripts in `docker/`.

mod builds;
mod generated_builds;
mod grants;
mod networks;
mod services;
mod sessions;
mod volumes;

use std::fs;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sched::{CloneFlags, unshare};

use crate::node::reboot::cut_power;
use crate::support::cluster::Cluster;
use crate::support::debian_registry::{DebianRegistry, PASSWORD};
use crate::support::images::Images;
use crate::support::netns::Netns;
use crate::support::{BIREME, repository, tool};

/// Starts a cluster with the API, in a network namespace that the calling thread enters. `more` continues its
/// configuration, which ends in the section `docker`.
pub(crate) fn start(more: impl FnOnce(&Path) -> String) -> Cluster {
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    Netns::of_thread().run("ip link set lo up");
    Cluster::configured(|folder| format!("docker:\n  socket: {}/docker.sock\n{}", folder.display(), more(folder)))
}

/// Returns a `PATH` with `docker` and `bireme`.
pub(crate) fn search_path() -> String {
    let programs = [tool("docker-clients/bin/docker"), BIREME.into()];
    let [clients, own] = programs.map(|path| path.parent().unwrap().display().to_string());
    format!("{clients}:{own}:{}", std::env::var("PATH").unwrap())
}

/// Runs a script after the prelude. Its directory and its client configuration last as long as the cluster.
#[track_caller]
pub(crate) fn run(cluster: &mut Cluster, script: &str, variables: &[(&str, &str)]) {
    if let Err(error) = try_run(cluster.folder(), &cluster.kubeconfig(), script, variables) {
        cluster.fail(&error.to_string());
    }
}

/// Like [`run`], for the engine whose socket is in `base`. The error has the message of the script.
pub(crate) fn try_run(base: &Path, kubeconfig: &Path, script: &str, variables: &[(&str, &str)]) -> io::Result<()> {
    let (scenarios, folder) = (repository("tests/docker"), base.join("client"));
    let plugins = folder.join("config/cli-plugins");
    if !plugins.exists() {
        fs::create_dir_all(&plugins).unwrap();
        // The engine creates the missing sources of bind mounts here.
        std::os::unix::fs::chown(&folder, crate::support::rootless::user(), None).unwrap();
        for plugin in [tool("docker-clients/bin/docker-compose"), scenarios.join("docker-buildx")] {
            std::os::unix::fs::symlink(&plugin, plugins.join(plugin.file_name().unwrap())).unwrap();
        }
    }

    // A file, because a process that a failed script leaves would keep a pipe open.
    let errors = folder.join("errors");
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!(". \"$SCENARIOS/prelude.sh\"\n{script}")])
        .current_dir(&folder)
        .envs(variables.iter().copied());
    bash.env("PATH", search_path());
    bash.env("DOCKER_HOST", format!("unix://{}/docker.sock", base.display()));
    bash.env("DOCKER_CONFIG", folder.join("config")).env("KUBECONFIG", kubeconfig).env("SCENARIOS", scenarios);
    bash.env("KUBECTL", crate::support::kubectl::program());
    // Otherwise these files outlive the test in the home directory. `compose watch` refuses to start if any process has
    // the PID that an earlier run recorded, and kubectl trusts the discovery of an earlier server with the same port.
    bash.env("XDG_RUNTIME_DIR", folder.join("config")).env("KUBECACHEDIR", folder.join("config/kubectl"));
    let status =
        bash.stdin(Stdio::null()).stdout(Stdio::null()).stderr(fs::File::create(&errors).unwrap()).status().unwrap();

    if !status.success() {
        let errors = fs::read_to_string(errors).unwrap();
        return Err(io::Error::other(errors.find("lines ").map_or(&*errors, |start| &errors[start..])));
    }
    Ok(())
}

#[test]
fn containers_run_with_their_options_streams_files_and_logs() {
    run(&mut start(|_| String::new()), ". $SCENARIOS/containers.sh", &[]);
}

#[test]
fn collectors_get_the_logs_and_metrics_of_containers_and_pods() {
    run(&mut start(|_| String::new()), ". $SCENARIOS/monitoring.sh", &[]);
}

#[test]
fn a_full_disk_refuses_changes_and_still_allows_removals() {
    run(&mut start(|_| String::new()), ". $SCENARIOS/full-disk.sh", &[]);
}

const COLLECTED_IMAGES: &str = r#"
import_box
bireme image import --name imported:1 "$SCENARIOS/../../samples/fixtures/hello-module.wasm"
docker run --name user "$USED"
docker pull "$UNUSED"
eventually '^0$' sh -c 'docker images --quiet "$UNUSED" | wc -l'
docker run --rm --pull never box true
exits 3 docker run --rm --pull never imported:1
docker start --attach user
docker run --rm --pull never "$USED"
"#;

#[test]
fn garbage_collection_keeps_local_images_and_those_of_containers() {
    let mut cluster = start(|_| "node: {imageGCHighThresholdPercent: 0, imageMinimumGCAge: 5s}\n".to_owned());
    let images = Images::serve();
    run(&mut cluster, COLLECTED_IMAGES, &[("USED", &images.busybox()), ("UNUSED", &images.guest("hello-cli"))]);
}

#[test]
fn ci_gives_its_command_an_engine_and_removes_its_containers() {
    let folder = tempfile::tempdir().unwrap();
    let script = ". \"$0\"; import_box; field \"$(docker run -d box sleep 9999)\" .State.Pid";
    let mut ci = Command::new(BIREME);
    ci.args(["ci", "--docker", "--", "bash", "-c", script]).arg(repository("tests/docker/prelude.sh"));
    let output =
        ci.env("PATH", search_path()).env("DOCKER_CONFIG", folder.path()).current_dir(&folder).output().unwrap();

    assert!(output.status.success(), "{output:?}");
    let pid: u32 = String::from_utf8(output.stdout).unwrap().trim().parse().unwrap();
    assert!(!fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default().contains("9999"));
}

#[test]
fn images_of_both_kinds_move_between_registries_archives_and_pods() {
    let mut cluster = start(|_| String::new());
    let (registry, images) = (DebianRegistry::closed(), Images::serve());
    let (command, server) = (images.guest("hello-cli"), images.guest("http-cases"));

    let variables = [
        ("REGISTRY", &*registry.address.to_string()),
        ("PASSWORD", PASSWORD),
        ("WASM_COMMAND", &command),
        ("WASM_SERVER", &server),
    ];
    run(&mut cluster, ". $SCENARIOS/images.sh", &variables);
}

#[test]
fn a_private_image_stays_private_under_other_names() {
    let mut cluster = start(|_| String::new());
    let registry = DebianRegistry::closed();
    let variables = [("REGISTRY", &*registry.address.to_string()), ("PASSWORD", PASSWORD)];
    run(&mut cluster, ". $SCENARIOS/private-images.sh", &variables);
}

#[test]
fn compose_runs_linux_and_wasm_services_and_recreates_nothing() {
    let mut cluster = start(|_| String::new());
    let images = Images::serve();
    run(&mut cluster, ". $SCENARIOS/compose.sh", &[("WASM_SERVER", &images.guest("http-cases"))]);
}

#[test]
fn tcp_admits_only_clients_with_a_certificate_of_the_ca() {
    let mut cluster = start(|folder| {
        let made = Command::new("sh").arg(repository("tests/docker/certificates.sh")).arg(folder).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        let [certificate, key, ca] =
            ["server.pem", "server.key", "ca.pem"].map(|name| folder.join(name).display().to_string());
        format!(
            "  group: nogroup\n  tcp: {{listen: '127.0.0.1:2376', certificate: {certificate}, key: {key}, clientCA: {ca}}}\n"
        )
    });
    let keys = cluster.folder().display().to_string();
    run(&mut cluster, ". $SCENARIOS/tls.sh", &[("PORT", "2376"), ("KEYS", &keys)]);
}

const BEFORE_FAILURES: &str = r#"
import_box
docker network create net
docker run -d --name always --restart always --network net -p 127.0.0.1:8080:80 -v data:/data box serve up
docker run -d --name once box sleep 9999
docker run -d --name stopped --restart unless-stopped box sleep 9999
docker kill stopped
docker run -d --name ending -v "$PWD:/signals" box sh -c 'until [ -e /signals/end ]; do sleep 0.1; done; echo bye; exit 7'
docker exec always sh -c 'echo kept | tee /data/file > /file; sync /data/file /file'
field always .State.Pid > pid
eventually '^up$' get http://127.0.0.1:8080

# The node is killed while these are in any of their steps.
for client in 1 2 3; do (while docker run --rm --label busy -v /anonymous box true; do touch busy; done; true) 2>/dev/null & done
eventually busy ls
"#;

const AFTER_THE_KILL: &str = r#"
is "$(cat pid)" field always .State.Pid
is up docker run --rm --network net box wget -qO- always
is 7 docker wait ending
is bye docker logs ending
for id in $(docker ps -aq --filter label=busy); do docker rm --force --volumes "$id" || refused 'o such' docker inspect "$id"; done
eventually '^data$' sh -c 'docker volume ls --quiet | xargs'
"#;

const AFTER_THE_REBOOT: &str = r#"
eventually '^up$' get http://127.0.0.1:8080
is $'kept\nkept' docker exec always cat /data/file /file
is always docker ps --format '{{.Names}}'
is 255 field once .State.ExitCode
"#;

#[test]
fn containers_survive_a_kill_of_the_node_and_restart_after_a_power_failure() {
    let mut cluster = start(|_| String::new());
    run(&mut cluster, BEFORE_FAILURES, &[]);

    let node = crate::support::kernel::child(&cluster, "node-role");
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(node.0), nix::sys::signal::Signal::SIGKILL).unwrap();
    cluster.kill();
    run(&mut cluster, "touch end; is up get http://127.0.0.1:8080", &[]);
    let look_up = "has 'Name:.always' nsenter -t $(cat pid) -n $BUSYBOX nslookup -type=a always. 127.0.0.11";
    run(&mut cluster, look_up, &[("BUSYBOX", crate::support::images::BUSYBOX)]);
    cluster.restart();
    run(&mut cluster, AFTER_THE_KILL, &[]);

    cut_power(&mut cluster);
    cluster.restart();
    run(&mut cluster, AFTER_THE_REBOOT, &[]);
}

const SPIN_STORES: &str = r#"
mkdir app
cp "$SCENARIOS"/../../samples/fixtures/{storage,sql}-http.wasm app
cat > app/spin.toml <<END
spin_manifest_version = 2
application.name = "notes"
trigger.http = [
    { route = "/kv/...", component = { source = "storage-http.wasm", key_value_stores = ["default"] } },
    { route = "/sqlite", component = { source = "sql-http.wasm", sqlite_databases = ["default"] } },
]
END
printf 'FROM scratch\nCOPY . /\n' > app/Dockerfile
docker build --platform wasi/wasm -t notes app
ask() { get --max-time 120 "$@"; }

docker run -d --name first -p 127.0.0.1:8081:80 notes
is 1 ask http://127.0.0.1:8081/kv/increment/default/visits
ask --fail -d "CREATE TABLE notes AS SELECT 'kept'" http://127.0.0.1:8081/sqlite
docker restart first
is 2 ask http://127.0.0.1:8081/kv/increment/default/visits
has kept ask -d 'SELECT * FROM notes' http://127.0.0.1:8081/sqlite

docker run -d --name second -p 127.0.0.1:8082:80 notes
is 1 ask http://127.0.0.1:8082/kv/increment/default/visits
docker rm -f first second

echo 'state_dir = "/data/spin"' > app/runtime-config.toml
docker build --platform wasi/wasm -t notes app
for visits in 1 2; do
    docker run -d --name with-volume -v notes:/data -p 127.0.0.1:8081:80 notes
    is $visits ask http://127.0.0.1:8081/kv/increment/default/visits
    docker rm -f with-volume
done

docker run -d --name without-volume -p 127.0.0.1:8081:80 notes
is 1 ask http://127.0.0.1:8081/kv/increment/default/visits
has 'docker run --env BIREME_STORE_FILES=use' sh -c 'docker logs without-volume 2>&1'
"#;

#[test]
fn the_stores_of_a_spin_container_survive_a_restart_and_on_a_volume_its_removal() {
    run(&mut start(|_| String::new()), SPIN_STORES, &[]);
}
