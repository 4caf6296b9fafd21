//! The server never replaces a store that has been used with an empty one.

use std::fs;

use super::*;
use crate::default_store::admin::Operation;

impl TestServer {
    pub(super) fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join("data").join(path)
    }

    async fn command(&self, line: &str) -> Result<String> {
        self.server.clone().unwrap().command(line.split(' ').map(str::to_owned).collect()).await
    }

    async fn increment(&self, name: &str) -> Result<i64> {
        self.bucket(name).await.increment("n", 1).await
    }

    /// Increments the counter as a revision of `rollout.web`, whose credential is derived from `key`.
    async fn increment_revision(&self, hash: &str, key: &[u8]) -> Result<i64> {
        let revision = Credential::derive(KEY, &format!("replicaset.web-{hash}"), 1 << 20);
        let workload = Credential::derive(key, "rollout.web", 1 << 20);
        self.client_of_revision(revision, Some(workload.into()))
            .await
            .key_value("default")
            .await?
            .increment("n", 1)
            .await
    }

    async fn sql(&self, name: &str, sql: &str) -> Result<()> {
        self.client(name).await.sqlite("default").await?.execute(sql.to_owned(), Vec::new()).await.map(drop)
    }
}

#[tokio::test]
async fn a_store_that_vanishes_is_an_error_until_its_loss_is_accepted() {
    let mut server = TestServer::new().await;
    let bucket = server.bucket("a").await;
    bucket.increment("n", 1).await.unwrap();
    assert_fails_with(server.command("accept-loss a").await, "no file is missing");
    assert_fails_with(server.command("accept-loss b").await, "does not exist");
    assert_fails_with(server.command("accept-loss ../a").await, "expected");

    fs::remove_dir_all(server.path("a")).unwrap();
    bucket.increment("n", 1).await.unwrap_err();
    server.stop().await;
    server.start().await;
    assert_fails_with(server.increment("a").await, "accept-loss a");
    fs::create_dir(server.path("a")).unwrap();
    assert_fails_with(server.increment("a").await, "accept-loss a");

    server.command("accept-loss a").await.unwrap();
    assert_eq!(bucket.increment("n", 1).await.unwrap(), 1);
}

#[tokio::test]
async fn a_volume_that_vanishes_is_an_error_until_it_returns() {
    let server = TestServer::new().await;
    let (bucket, away) = (server.bucket("a").await, server.directory.path().join("away"));
    bucket.increment("n", 1).await.unwrap();

    fs::rename(server.path(""), &away).unwrap();
    fs::create_dir(server.path("")).unwrap();
    assert_fails_with(server.increment("a").await, "the volume is lost");

    fs::rename(away, server.path("")).unwrap();
    assert_eq!(server.increment("a").await.unwrap(), 2);
}

#[tokio::test]
async fn an_emptied_volume_is_an_error_for_each_store_until_it_is_restored_or_its_loss_is_accepted() {
    const REMEDY: &str = "bireme volume accept-loss data-bireme-store-0";
    let mut server = TestServer::new().await;
    // A server that nobody has used starts again.
    server.stop().await;
    server.start().await;
    assert_eq!([server.increment("a").await.unwrap(), server.increment("b").await.unwrap()], [1, 1]);
    let backup = server.send("a", Operation::Backup, b"", 0).await.unwrap();
    assert_fails_with(server.command("accept-loss").await, "has not been emptied");

    server.stop().await;
    fs::remove_dir_all(server.path("")).and_then(|()| fs::create_dir(server.path(""))).unwrap();
    server.start().await;
    assert_fails_with(server.increment("a").await, REMEDY);
    assert_eq!(fs::read_dir(server.path("")).unwrap().count(), 0, "a restore of the volume would need --overwrite");

    server.send("a", Operation::Restore, &backup, 0).await.unwrap();
    server.stop().await;
    server.start().await;
    assert_eq!(server.increment("a").await.unwrap(), 2);
    assert_fails_with(server.increment("b").await, REMEDY);

    server.command("accept-loss").await.unwrap();
    assert_eq!([server.increment("a").await.unwrap(), server.increment("b").await.unwrap()], [3, 1]);
}

#[tokio::test]
async fn stores_of_a_release_without_records_stay_visible() {
    let mut server = TestServer::new().await;
    server.increment("a").await.unwrap();
    server.stop().await;
    fs::remove_dir_all(server.path(".stores")).unwrap();

    server.start().await;
    assert_eq!([server.increment("a").await.unwrap(), server.increment("new").await.unwrap()], [2, 1]);
}

#[tokio::test]
async fn files_that_are_lost_after_a_crash_are_errors() {
    let server = TestServer::new().await;
    let bucket = server.bucket("live").await;
    bucket.increment("n", 1).await.unwrap();
    server.sql("live", "CREATE TABLE t (x)").await.unwrap();

    let files = ["store.db", "store.db-wal", "sql/default.db", "sql/default.db-wal"];
    let faults = files.into_iter().flat_map(|file| [None, Some(0), Some(1), Some(3000)].map(|size| (file, size)));
    for (number, (file, size)) in faults.enumerate() {
        // A copy of an open store has the files that a crash leaves.
        let name = format!("copy-{number}");
        let copied =
            std::process::Command::new("cp").arg("-r").args([server.path("live"), server.path(&name)]).status();
        assert!(copied.unwrap().success());
        let path = server.path(&name).join(file);
        match size {
            Some(size) => fs::File::options().write(true).open(path).unwrap().set_len(size).unwrap(),
            None => fs::remove_file(path).unwrap(),
        }

        assert_fails_with(server.sql(&name, "CREATE TABLE t (x)").await, &format!("accept-loss {name}"));
        server.command(&format!("accept-loss {name}")).await.unwrap();
        server.sql(&name, "CREATE TABLE t (x)").await.unwrap();
        let expected = if file.starts_with("sql/") { 2 } else { 1 };
        assert_eq!(server.increment(&name).await.unwrap(), expected, "{file}: {size:?}");
    }
}

#[tokio::test]
async fn a_write_to_a_deleted_database_is_not_acknowledged() {
    let server = TestServer::new().await;
    for (name, file) in [("a", "a/sql/default.db"), ("b", "b/sql/default.db-wal")] {
        let database = server.client(name).await.sqlite("default").await.unwrap();
        fs::remove_file(server.path(file)).unwrap();
        assert_fails_with(database.execute("CREATE TABLE t (x)".to_owned(), Vec::new()).await, "accept-loss");
    }
}

#[tokio::test]
async fn revisions_share_the_only_earlier_store_with_data() {
    let server = TestServer::new().await;
    server.increment("replicaset.web-44444").await.unwrap();
    server.sql("replicaset.web-55555", "SELECT 1").await.unwrap();
    server.increment("replicaset.web-api-44444").await.unwrap();

    assert_fails_with(server.increment_revision("66666", b"another key").await, "not valid");
    assert_eq!(server.increment_revision("66666", KEY).await.unwrap(), 2);
    assert_eq!(server.increment_revision("55555", KEY).await.unwrap(), 3);
    assert_eq!(server.increment("replicaset.web-44444").await.unwrap(), 4);
}

#[tokio::test]
async fn the_administrator_chooses_among_revisions_with_data() {
    let server = TestServer::new().await;
    server.increment("replicaset.web-44444").await.unwrap();
    server.sql("replicaset.web-55555", "CREATE TABLE t (x)").await.unwrap();

    assert_eq!(server.increment_revision("44444", KEY).await.unwrap(), 2);
    assert_fails_with(server.increment_revision("66666", KEY).await, "choose rollout.web DIRECTORY");
    assert_fails_with(server.command("choose rollout.web mistyped").await, "does not exist");

    server.command("choose rollout.web replicaset.web-44444").await.unwrap();
    assert_eq!(server.increment_revision("66666", KEY).await.unwrap(), 3);
}
