//! An application with a database, as people run it: PostgreSQL as a StatefulSet, a migration, backups, and a log collector.

use std::fs;
use std::process::Command;

use registry_client::{BlobStore, Digest};
use serde_json::json;

use crate::support::fixture::{Fixture, fixture};
use crate::support::images::BUSYBOX;
use crate::support::objects::{TIMEOUT, create, field, wait_for_field_where};
use crate::support::tarball::{Entry, image_above};
use crate::support::wait::LIMIT;
use crate::support::{BIREME, repository, tool, wait};

/// Builds an image of Debian's PostgreSQL that behaves like Docker's.
pub(crate) fn postgresql_image(blobs: &BlobStore) -> Digest {
    let server = tool("postgresql/files.tar");
    let names = Command::new("tar").arg("--list").arg("--file").arg(&server).output().unwrap().stdout;
    let names = String::from_utf8(names).unwrap();
    let programs = names.lines().find_map(|file| file.strip_suffix("/postgres")).unwrap();
    let commands = ["sh", "su", "id", "mkdir", "chown", "chmod", "sleep", "tail", "tee", "date"];
    let links = commands.map(|command| Entry::link(&format!("bin/{command}"), "/bin/busybox"));
    let files = [
        Entry::file("bin/busybox", &fs::read(BUSYBOX).unwrap()),
        Entry::file("etc/passwd", b"root:x:0:0::/:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n"),
        Entry::file("etc/group", b"root:x:0:\npostgres:x:999:\n"),
        Entry::file(
            "entrypoint.sh",
            &fs::read(repository("tests/workloads/postgres_application/entrypoint.sh")).unwrap(),
        ),
    ];
    let process = json!({
        "Entrypoint": ["/entrypoint.sh"],
        "Cmd": ["postgres"],
        "Env": [format!("PATH=/{programs}:/bin"), "PGDATA=/var/lib/postgresql/data"],
        "Volumes": {"/var/lib/postgresql/data": {}},
        "StopSignal": "SIGINT",
    });
    let files: Vec<Entry> = links.into_iter().chain(files).collect();
    image_above(blobs, fs::read(server).unwrap(), &files, &process)
}

/// Gives the node that image as `postgres:test`.
fn provide_postgresql(fixture: &Fixture) {
    let reference = fixture.images.publish("postgres", &postgresql_image(&fixture.images.blobs));
    for arguments in [vec!["pull", &reference], vec!["tag", &reference, "postgres:test"]] {
        let mut image = Command::new(BIREME);
        image.arg("image").args(arguments).arg("--kubeconfig").arg(fixture.cluster.kubeconfig());
        let output = image.output().unwrap();
        assert!(output.status.success(), "{output:?}\n{}", fixture.cluster.logs());
    }
}

#[test]
fn a_database_keeps_its_data_through_migration_backup_and_rollout() {
    let fixture = fixture();
    let cluster = &fixture.cluster;
    provide_postgresql(&fixture);
    let kubectl = cluster.kubectl().in_new_namespace("database");
    create(&kubectl, &fs::read_to_string(repository("tests/workloads/postgres_application/shop.yaml")).unwrap());
    kubectl.ok(&["wait", "--for=condition=Complete", "job/migrate", TIMEOUT]);
    let query = |sql: &str| kubectl.ok(&["exec", "db-0", "--", "psql", "-U", "postgres", "-Atc", sql]);
    assert_eq!(query("SELECT * FROM fruits"), "apple|12\n");

    // The next minute comes while the rest is tried.
    kubectl.ok(&[
        "create",
        "cronjob",
        "tick",
        "--image=postgres:test",
        "--schedule=* * * * *",
        "--",
        "sh",
        "-c",
        "echo on time",
    ]);
    kubectl.ok(&["create", "job", "backup-now", "--from=cronjob/backup"]);
    kubectl.ok(&["wait", "--for=condition=Complete", "job/backup-now", TIMEOUT]);
    let dump = kubectl.ok(&["logs", "job/backup-now"]);
    assert!(dump.contains("INSERT INTO public.fruits VALUES ('apple', 12);"), "{dump}");

    let uid = field(&kubectl, "pod/db-0", ".metadata.uid");
    kubectl.ok(&["delete", "pod", "db-0", TIMEOUT]);
    // The status of the StatefulSet may still count the deleted pod.
    wait_for_field_where(cluster, &kubectl, "pod/db-0", ".metadata.uid", |current| current != uid);
    kubectl.ok(&["wait", "--for=condition=Ready", "pod/db-0", TIMEOUT]);
    kubectl.ok(&["rollout", "status", "statefulset/db", TIMEOUT]);
    assert_eq!(query("SELECT * FROM fruits"), "apple|12\n");

    let arguments = r#"[{"op": "add", "path": "/spec/template/spec/containers/0/args", "value": ["postgres", "-c", "work_mem=5MB"]}]"#;
    kubectl.ok(&["patch", "statefulset", "db", "--type=json", "--patch", arguments]);
    kubectl.ok(&["rollout", "status", "statefulset/db", TIMEOUT]);
    assert_eq!(query("SHOW work_mem"), "5MB\n");
    assert_eq!(query("SELECT * FROM fruits"), "apple|12\n");

    // A rootless node has no `/var/log/containers`.
    if crate::support::rootless::user().is_some() {
        return;
    }

    // The collector has seen what ended containers printed, under the names that the usual ones parse.
    wait_for_field_where(cluster, &kubectl, "cronjob/tick", ".status.lastScheduleTime", |time| !time.is_empty());
    let collected = || kubectl.ok(&["logs", "daemonset/collector"]);
    let expected = [
        "following db-0_database_postgres-",
        "following migrate-",
        "stdout F INSERT 0 1",
        "stderr F ",
        "VALUES ('apple', 12)",
        "following tick-",
        "stdout F on time",
    ];
    let found = wait::poll(LIMIT, || Some(collected()).filter(|log| expected.iter().all(|part| log.contains(part))));
    assert!(found.is_some(), "{}\n{}", collected(), cluster.logs());
}
