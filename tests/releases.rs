//! The stored data of every release still opens, whole. `releases/README.md` describes the samples.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair, KeyUsagePurpose};
use serde_json::Value;

use crate::docker;
use crate::support::cluster::Cluster;
use crate::support::{BIREME, repository};

/// Age from which a sample's CAs, which are valid for ten years, get new certificates.
const CA_RENEWAL_AGE: Duration = Duration::from_hours(9 * 365 * 24);
/// Fields that change while a cluster runs, because its files were copied, or with the certificates of its CAs.
const CHANGING_FIELDS: [&str; 6] = [
    "/status",
    "/metadata/resourceVersion",
    "/metadata/generation",
    "/metadata/managedFields",
    "/metadata/annotations/used.bireme.dev/node",
    "/data/ca.crt",
];

#[test]
fn data_of_0_1_0_opens() {
    check_release("0.1.0");
}

#[test]
fn data_of_0_1_1_opens() {
    check_release("0.1.1");
}

#[test]
fn data_of_0_1_2_opens() {
    check_release("0.1.2");
}

#[test]
fn data_of_0_2_0_opens() {
    check_release("0.2.0");
}

#[test]
fn data_of_0_3_0_opens() {
    check_release("0.3.0");
}

/// The directory in which a sample was recorded. Its PersistentVolumes and its backup schedule have paths in there.
struct RecordedDirectory {
    path: PathBuf,
    /// All runs of a sample on a machine share this directory and the cluster's instance ID, so they take turns.
    _lock: File,
}

impl RecordedDirectory {
    fn create(release: &str) -> Self {
        let lock = File::create(format!("/run/bireme-sample-{release}.lock")).unwrap();
        lock.lock().unwrap();
        let path = PathBuf::from(format!("/tmp/bireme-sample-{release}"));
        // An interrupted run may have left it.
        drop(fs::remove_dir_all(&path));
        fs::create_dir(&path).unwrap();
        Self { path, _lock: lock }
    }

    /// Links to the volumes, as `docs/storage/volumes.md` prescribes for a data directory that has moved, and to the backups.
    fn link_to(&self, sample: &Path) {
        fs::create_dir_all(self.path.join("data/node")).unwrap();
        for path in ["data/node/volumes", "backups"] {
            symlink(sample.join(path), self.path.join(path)).unwrap();
        }
    }
}

impl Drop for RecordedDirectory {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.path));
    }
}

fn check_release(release: &str) {
    let recorded = RecordedDirectory::create(release);
    let mut cluster = docker::start(|sample| {
        unpack(release, sample);
        recorded.link_to(sample);
        format!("registry: {{}}\n{}", backup_schedule(sample, &recorded))
    });
    let sample = cluster.folder().to_owned();
    let mut objects = expected_objects(&sample);

    let variables = [("RELEASE", release), ("SAMPLE", sample.to_str().unwrap())];
    docker::run(&mut cluster, ". $SCENARIOS/../releases/check.sh", &variables);
    // By now the controllers have seen the objects, and would have replaced those that they misread.
    check_objects(&cluster, &objects);

    // The restored clusters use the same volumes.
    cluster.stop();
    run(Command::new(BIREME).args(["down", "--data-dir"]).arg(cluster.data()));
    if let Some(backup) = full_backup(&sample) {
        let restored = restore(&backup, Some(&sample.join("passphrase")));
        check_objects(&restored, &objects);
        assert!(keys(&restored.data()) == keys(&cluster.data()), "the restored cluster has other keys");
    }

    // With new keys, tokens are issued again.
    objects.retain(|object| object["type"] != "kubernetes.io/service-account-token");
    check_objects(&restore(&sample.join("plain.bak"), None), &objects);
}

/// Returns the objects as the release served them, without the labels and annotations that describe its machine.
fn expected_objects(sample: &Path) -> Vec<Value> {
    let mut objects: Vec<Value> =
        serde_json::from_slice(&fs::read(sample.join("expected/objects.json")).unwrap()).unwrap();
    let node = objects.iter_mut().find(|object| object["kind"] == "Node").unwrap();
    node["metadata"].as_object_mut().unwrap().retain(|field, _| field != "labels" && field != "annotations");
    objects
}

#[track_caller]
fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

fn unpack(release: &str, sample: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--numeric-owner", "--xattrs", "--xattrs-include=*", "--directory"]).arg(sample);
    run(tar.arg("--file").arg(repository(&format!("tests/releases/{release}.tar.xz"))));

    let data = sample.join("data");
    let place = data.join("place.json");
    let instance: Value = serde_json::from_slice(&fs::read(&place).unwrap()).unwrap();
    // The pods of an interrupted run are still there, and would be adopted.
    if Path::new("/run/bireme").join(instance["instance"].as_str().unwrap()).exists() {
        run(Command::new(BIREME).args(["down", "--data-dir"]).arg(&data));
    }
    // On a machine whose clock is behind, the CAs are not valid yet.
    if !fs::metadata(place).unwrap().modified().unwrap().elapsed().is_ok_and(|age| age < CA_RENEWAL_AGE) {
        renew_authorities(&data);
    }
}

/// Returns the scheduled backup with keys: a repository since release 0.2.0, a file in 0.1.2, and none before.
fn full_backup(sample: &Path) -> Option<PathBuf> {
    let paths = fs::read_dir(sample.join("backups")).ok()?.map(|entry| entry.unwrap().path());
    paths.max_by_key(|path| path.is_dir())
}

/// Returns the settings of the sample's schedule, with an interval after which no backup is due yet.
fn backup_schedule(sample: &Path, recorded: &RecordedDirectory) -> String {
    let Some(has_volumes) = full_backup(sample).map(|backup| backup.is_dir()) else { return String::new() };
    let (directory, passphrase) = (recorded.path.join("backups"), sample.join("passphrase"));
    format!(
        "backup: {{interval: 876000h, directory: {directory:?}, passphraseFile: {passphrase:?}, volumes: {has_volumes}}}\n"
    )
}

/// Starts a new cluster from a backup, in a network namespace that the calling thread enters.
fn restore(backup: &Path, passphrase: Option<&Path>) -> Cluster {
    docker::start(|folder| {
        let data = folder.join("data");
        let mut command = Command::new(BIREME);
        command.arg("restore").arg(backup).arg("--data-dir").arg(&data);
        if let Some(passphrase) = passphrase {
            command.arg("--passphrase-file").arg(passphrase);
        }
        run(&mut command);
        if passphrase.is_some() {
            renew_authorities(&data);
        }
        String::new()
    })
}

/// Returns the keys of the CAs and of ServiceAccount tokens, by the names of their files.
fn keys(data: &Path) -> BTreeMap<String, String> {
    let directory = data.join("server/pki");
    let names = fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let names = names.filter(|name| name.ends_with("-ca.key") || name == "service-account.key");
    names.map(|name| (name.clone(), fs::read_to_string(directory.join(name)).unwrap())).collect()
}

/// Gives the CAs certificates that do not expire. A cluster in use would have rotated them in time.
fn renew_authorities(data: &Path) {
    for (file, key) in keys(data) {
        let Some(name) = file.strip_suffix(".key").filter(|name| name.ends_with("-ca")) else { continue };
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = DistinguishedName::new();
        parameters.distinguished_name.push(DnType::CommonName, format!("bireme-{name}"));
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];

        let certificate = parameters.self_signed(&KeyPair::from_pem(&key).unwrap()).unwrap();
        fs::write(data.join(format!("server/pki/{name}.crt")), certificate.pem()).unwrap();
    }
}

/// Checks that the cluster has these objects, with all their fields. It may have added others.
#[track_caller]
fn check_objects(cluster: &Cluster, expected: &[Value]) {
    let kinds: BTreeSet<&str> = expected.iter().map(|object| object["kind"].as_str().unwrap()).collect();
    let kinds = Vec::from_iter(kinds).join(",");
    let list = cluster.kubectl().ok(&["get", &kinds, "--namespace=sample", "--output=json"]);
    let list: Value = serde_json::from_str(&list).unwrap();

    let name = |object: &Value| format!("{} {}", object["kind"], object["metadata"]["name"]);
    let found: BTreeMap<String, &Value> = list["items"].as_array().unwrap().iter().map(|it| (name(it), it)).collect();
    let mut differences = Vec::new();
    for object in expected {
        match found.get(&name(object)) {
            Some(found) => differences.extend(compare("", object, found).iter().map(|it| name(object) + it)),
            None => differences.push(format!("{} is missing", name(object))),
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Describes the fields of `expected` that `found` lacks or that have another value there.
fn compare(path: &str, expected: &Value, found: &Value) -> Vec<String> {
    match (expected, found) {
        _ if expected == found || CHANGING_FIELDS.contains(&path) => Vec::new(),
        (Value::Object(fields), Value::Object(_)) => {
            fields.iter().flat_map(|(name, value)| compare(&format!("{path}/{name}"), value, &found[name])).collect()
        }
        (Value::Array(items), Value::Array(others)) if items.len() == others.len() => {
            let pairs = items.iter().zip(others).enumerate();
            pairs.flat_map(|(nth, (item, other))| compare(&format!("{path}/{nth}"), item, other)).collect()
        }
        _ => vec![format!(": {path} was {expected}, and is {found}")],
    }
}
