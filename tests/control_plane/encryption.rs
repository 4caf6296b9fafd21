//! Encryption of a cluster's state, on the disk and in backups.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use crate::support::BIREME;
use crate::support::cluster::Cluster;
use crate::support::objects::field;
use crate::support::wait::LIMIT;

/// Content that must not appear on the disk.
const SECRET: &str = "open-sesame-of-the-forty";
/// Two keys, 32 bytes each in base64.
const OLD: &str = "b2xkIG9sZCBvbGQgb2xkIG9sZCBvbGQgb2xkIG9sZCE=\n";
const NEW: &str = "bmV3IG5ldyBuZXcgbmV3IG5ldyBuZXcgbmV3IG5ldyE=\n";

fn bireme(arguments: &[&str]) -> Output {
    Command::new("timeout").arg(LIMIT.as_secs().to_string()).arg(BIREME).args(arguments).output().unwrap()
}

fn create_secret(cluster: &Cluster) {
    cluster.kubectl().ok(&["create", "secret", "generic", "cave", &format!("--from-literal=word={SECRET}")]);
}

/// Whether a file, or any file below a folder, contains [`SECRET`] in base64, in which Secrets are stored.
fn contains_secret(path: &Path) -> bool {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().any(|entry| contains_secret(&entry.unwrap().path()));
    }
    let encoded = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, SECRET);
    let content = match fs::read(path) {
        // A running server renames and removes files.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        content => content.unwrap(),
    };
    content.windows(encoded.len()).any(|part| part == encoded.as_bytes())
}

#[test]
fn secrets_are_unreadable_on_disk_and_in_backups_without_the_key() {
    let mut plain = Cluster::start();
    create_secret(&plain);
    plain.stop();
    assert!(
        contains_secret(&plain.data().join("server/store")),
        "the search does not find the secret without encryption"
    );
    drop(plain);

    let mut cluster = Cluster::configured(|folder| {
        fs::write(folder.join("keys"), OLD).unwrap();
        format!("encryption: {{keyFile: {}}}", folder.join("keys").display())
    });
    create_secret(&cluster);
    let (keys, store) = (cluster.folder().join("keys"), cluster.data().join("server/store"));
    let backup = cluster.folder().join("backup");
    let [file, kubeconfig] = [&backup, &cluster.kubeconfig()].map(|path| path.display().to_string());
    let saved = bireme(&["backup", &file, "--kubeconfig", &kubeconfig]);
    assert!(saved.status.success() && backup.is_file() && !contains_secret(&backup), "{saved:?}");
    cluster.stop();
    assert!(!contains_secret(&store));

    // Key rotation: after one start with both keys, only the backup needs the old one.
    fs::write(&keys, format!("{NEW}{OLD}")).unwrap();
    cluster.restart();
    cluster.stop();
    fs::write(&keys, NEW).unwrap();
    cluster.restart();
    let word = field(&cluster.kubectl(), "secret/cave", ".data.word");
    assert!(!word.is_empty() && !contains_secret(&store));
    cluster.stop();

    let data = cluster.data().display().to_string();
    let settings = cluster.folder().join("up.yaml").display().to_string();
    fs::write(&keys, OLD).unwrap();
    let output = bireme(&["up", "--data-dir", &data, "--listen", "127.0.0.1:0", "--config", &settings]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && stderr.contains("it is encrypted with key"), "{stderr}");

    fs::remove_dir_all(&store).unwrap();
    let restore = ["restore", &file, "--data-dir", &data];
    assert!(!bireme(&restore).status.success(), "the backup was restored without its key");
    let restored = bireme(&[&restore[..], &["--key-file", &keys.display().to_string()]].concat());
    assert!(restored.status.success(), "{restored:?}");
    cluster.restart();
    assert_eq!(field(&cluster.kubectl(), "secret/cave", ".data.word"), word);
}
