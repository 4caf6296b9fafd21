//! Files that `path` and `state_dir` name.

use std::fs::{self, File};
use std::path::Path;

use parking_lot::Mutex;

use super::*;
use crate::Backends;

/// A container with its files, its default store, its log, and the name of its volume if that is durable.
struct Container(TempDir, Mutex<String>, Mutex<Option<&'static str>>);

impl ContainerFiles for Container {
    fn open_directory(&self, path: &Path) -> io::Result<(File, bool)> {
        Ok((File::open(self.0.path().join(path))?, false))
    }

    fn set_variable_command(&self) -> String {
        "set".to_owned()
    }

    fn has_temporary_store(&self) -> bool {
        false
    }

    fn durable_volume(&self, _: &Path) -> Option<String> {
        self.2.lock().map(str::to_owned)
    }

    fn warn(&self, message: &str) {
        message.clone_into(&mut self.1.lock());
    }
}

impl Container {
    fn new() -> Arc<Self> {
        Arc::new(Self(TempDir::new().unwrap(), Mutex::default(), Mutex::default()))
    }

    fn start(self: &Arc<Self>, config: &str, always: bool) -> Backends {
        let store = Some(Location::Directory(self.0.path().join("store")));
        let backends = Backends::new(RuntimeConfig::parse(config).unwrap(), Arc::new(Loopback::default()), store);
        backends.with_files(Arc::clone(self) as _, always)
    }

    /// Starts with a configuration, and counts the starts in the key-value store or database that has `file`.
    async fn count(self: &Arc<Self>, (config, file): (&str, &str), always: bool) -> Result<i64> {
        let backends = self.start(config, always);
        if file.contains("key_value") {
            return backends.key_value("default").await?.increment("n", 1).await;
        }
        let database = backends.sqlite("default").await?;
        database.execute("CREATE TABLE IF NOT EXISTS t (x)".to_owned(), Vec::new()).await?;
        Ok(database.execute("INSERT INTO t VALUES (1)".to_owned(), Vec::new()).await?.last_insert_rowid)
    }
}

const SETTINGS: [(&str, &str); 4] = [
    ("sqlite_database.default = {type = 'spin', path = 'data/shop.db'}", "data/shop.db"),
    ("key_value_store.default = {type = 'spin', path = 'key_value.db'}", "key_value.db"),
    ("state_dir = 'a/b'", "a/b/sqlite_db.db"),
    ("state_dir = 'a/b'", "a/b/sqlite_key_value.db"),
];

#[tokio::test]
async fn an_existing_file_is_used_and_its_loss_is_an_error() {
    for setting in SETTINGS {
        let container = Container::new();
        assert_eq!(container.count(setting, true).await.unwrap(), 1);
        assert_eq!(container.count(setting, false).await.unwrap(), 2);
        assert_eq!(*container.1.lock(), "");

        fs::remove_file(container.0.path().join(setting.1)).unwrap();
        assert_fails_with(container.count(setting, false).await, "set BIREME_STORE_FILES=use");
    }
}

#[tokio::test]
async fn each_durable_volume_gets_its_own_file_if_there_is_no_data_yet() {
    for setting in SETTINGS {
        let container = Container::new();
        *container.2.lock() = Some("data-0");
        assert_eq!(container.count(setting, false).await.unwrap(), 1);
        assert_eq!(container.count(setting, false).await.unwrap(), 2);
        assert_eq!(*container.1.lock(), "");

        fs::remove_file(container.0.path().join(setting.1)).unwrap();
        assert_fails_with(container.count(setting, false).await, "missing or empty");

        *container.2.lock() = Some("data-1");
        assert_eq!(container.count(setting, false).await.unwrap(), 1);
        assert!(container.0.path().join(setting.1).exists());
    }
}

#[tokio::test]
async fn data_in_the_default_store_stays_visible_with_a_warning() {
    for setting in SETTINGS {
        let container = Container::new();
        container.count(setting, false).await.unwrap();
        *container.2.lock() = Some("data");
        assert_eq!(container.count(setting, false).await.unwrap(), 2);
        assert!(container.1.lock().contains(&format!("{} is missing", setting.1)));

        assert_eq!(container.count(setting, true).await.unwrap(), 1);
        assert_eq!(container.count(setting, false).await.unwrap(), 3);
        assert!(container.1.lock().contains(&format!("both {} and the default store", setting.1)));
    }
}

#[tokio::test]
async fn a_file_has_conditional_writes_and_lists_keys() {
    let container = Container::new();
    let bucket = container.start(SETTINGS[1].0, true).key_value("default").await.unwrap();
    bucket.set_many(["a", "b1", "b2", "c"].map(|key| (key.to_owned(), Vec::new())).into()).await.unwrap();
    bucket.delete("b2").await.unwrap();
    assert_eq!(bucket.keys("b", None).await.unwrap().keys, ["b1"]);
    assert!(bucket.exists("c").await.unwrap());

    let version = Precondition::Version(bucket.entry("a").await.unwrap().unwrap().version);
    for (condition, expected) in [(Precondition::Absent, false), (version.clone(), true), (version, false)] {
        assert_eq!(bucket.set_if("a", vec![1], None, condition).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn a_link_is_not_followed() {
    let container = Container::new();
    std::os::unix::fs::symlink("elsewhere", container.0.path().join(SETTINGS[1].1)).unwrap();
    assert_fails_with(container.count(SETTINGS[1], true).await, "not a regular file");
}
