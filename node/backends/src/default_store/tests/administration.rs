//! The operations of `bireme wasm store`, beside clients of the server.

use std::fs;
use std::sync::atomic::AtomicBool;

use super::*;
use crate::default_store::admin::{ItemOperation, Operation, Request, Target, prepare_import};

impl TestServer {
    /// Runs an operation whose input lacks `missing` bytes.
    pub(super) async fn send(&self, store: &str, operation: Operation, input: &[u8], missing: u64) -> Result<Vec<u8>> {
        let [source, output] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        fs::write(&source, input).unwrap();
        let request = Request { operation, create: true, json: true, input_length: input.len() as u64 + missing };

        let target = Target::Served(self.server.clone().unwrap(), store.to_owned());
        target.run(request, source.reopen().unwrap(), output.reopen().unwrap()).await?;
        Ok(fs::read(output).unwrap())
    }

    async fn admin(&self, store: &str, operation: Operation, input: &[u8]) -> Result<String> {
        Ok(String::from_utf8(self.send(store, operation, input, 0).await?).unwrap().trim_end().to_owned())
    }

    async fn query(&self, sql: &str) -> Result<String> {
        self.admin("a", script("default"), sql.as_bytes()).await
    }

    async fn migrate(&self, name: &str, sql: &str) -> Result<String> {
        self.admin("a", Operation::Sql { database: "default".into(), migration: Some(name.into()) }, sql.as_bytes())
            .await
    }
}

fn script(database: &str) -> Operation {
    Operation::Sql { database: database.into(), migration: None }
}

fn key(operation: fn(String) -> ItemOperation) -> Operation {
    Operation::Keys("default".into(), operation("n".into()))
}

fn blob(operation: fn(String) -> ItemOperation) -> Operation {
    Operation::Blobs("c".into(), operation("n".into()))
}

#[tokio::test]
async fn a_migration_is_applied_once_and_completely_or_not_at_all() {
    let server = TestServer::new().await;
    let first = "BEGIN;\nCREATE TABLE p (id PRIMARY KEY); CREATE TABLE c (id REFERENCES p ON DELETE CASCADE);\n\
        INSERT INTO p VALUES (1); INSERT INTO c VALUES (1); COMMIT;\n";

    assert_fails_with(server.migrate("1", &format!("{first}\nSELECT * FROM missing")).await, "line 5: no such table");
    assert!(server.migrate("1", first).await.unwrap().contains("1: applied"));
    assert!(server.migrate("1", &first.replace('\n', "\r\n")).await.unwrap().contains("already applied"));
    assert_fails_with(server.migrate("1", "DROP TABLE p").await, "has changed");
    assert_fails_with(server.migrate("2", "ROLLBACK; DELETE FROM c").await, "cannot contain ROLLBACK");
    assert_fails_with(server.query("BEGIN; DELETE FROM c").await, "rolled back");

    let rebuild = "PRAGMA foreign_keys=OFF; CREATE TABLE n (id PRIMARY KEY); INSERT INTO n SELECT * FROM p; \
        DROP TABLE p; ALTER TABLE n RENAME TO p; PRAGMA foreign_keys=ON;";
    server.migrate("2", rebuild).await.unwrap();
    assert_eq!(server.query("SELECT id FROM c").await.unwrap(), r#"{"id":1}"#);
}

#[tokio::test]
async fn incomplete_input_changes_nothing() {
    let server = TestServer::new().await;
    for operation in [key(ItemOperation::Set), blob(ItemOperation::Set), script("default")] {
        assert_fails_with(server.send("a", operation, b"CREATE TABLE t (x)", 1).await, "incomplete");
    }

    for operation in [key(ItemOperation::List), blob(ItemOperation::List), script("default")] {
        assert_eq!(server.admin("a", operation, b"SELECT name FROM sqlite_schema").await.unwrap(), "");
    }
    assert_fails_with(server.send("b", Operation::Restore, b"", 1 << 60).await, "bytes are needed");
    assert_fails_with(server.send("b", Operation::Restore, b"", 1).await, "nothing was restored");
    assert!(!server.path("b").exists());
    assert_fails_with(server.admin("../a", Operation::Usage, b"").await, "not the name of a store");
}

#[tokio::test]
async fn a_backup_shows_one_instant_of_a_store_that_is_being_written() {
    let server = TestServer::new().await;
    let write = async |number: u32| {
        for database in ["x", "y"] {
            server.admin("a", script(database), format!("PRAGMA user_version = {number}").as_bytes()).await.unwrap();
        }
        for operation in [key(ItemOperation::Set), blob(ItemOperation::Set)] {
            server.admin("a", operation, number.to_string().as_bytes()).await.unwrap();
        }
    };
    let client = server.bucket("a").await;
    client.get("n").await.unwrap();
    write(0).await;

    let is_done = AtomicBool::new(false);
    let writer = Box::pin(async {
        for number in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            write(number).await;
        }
    });
    let checker = Box::pin(async {
        for _ in 0..5 {
            let backup = server.send("a", Operation::Backup, b"", 0).await.unwrap();
            server.admin("b", Operation::Restore, &backup).await.unwrap();

            let mut numbers: Vec<u32> = Vec::new();
            for operation in [script("x"), script("y"), key(ItemOperation::Get), blob(ItemOperation::Get)] {
                let text = server.admin("b", operation, b"PRAGMA user_version").await.unwrap();
                numbers.push(text.trim_matches(|letter: char| !letter.is_ascii_digit()).parse().unwrap());
            }
            assert!(numbers.iter().rev().is_sorted() && numbers[0] - numbers[3] <= 1, "{numbers:?}");
        }
        is_done.store(true, Ordering::Relaxed);
    });
    tokio::join!(writer, checker);

    assert_eq!(fs::read_dir(server.path("b/blobs")).unwrap().count(), 1);
    assert_eq!(fs::read_dir(server.path(".bireme-scratch")).unwrap().count(), 0);
}

#[tokio::test]
async fn an_intact_backup_replaces_the_data_of_open_connections_and_of_a_lost_store() {
    let server = TestServer::new().await;
    server.query("CREATE TABLE t AS SELECT 1 x").await.unwrap();
    let backup = server.send("a", Operation::Backup, b"", 0).await.unwrap();

    let (bucket, database) = (server.bucket("a").await, server.client("a").await.sqlite("default").await.unwrap());
    database.execute("UPDATE t SET x = 2".into(), Vec::new()).await.unwrap();
    bucket.increment("n", 1).await.unwrap();
    server.admin("a", script("later"), b"CREATE TABLE t (x)").await.unwrap();

    let mut altered = backup.clone();
    altered[10_000] ^= 1;
    for damaged in [&altered[..], &backup[..backup.len() - 2048], &backup[..5000], b"", b"text"] {
        assert_fails_with(server.admin("a", Operation::Restore, damaged).await, "nothing was restored");
    }
    assert!(bucket.exists("n").await.unwrap());

    server.admin("a", Operation::Restore, &backup).await.unwrap();
    assert_eq!(database.execute("SELECT x FROM t".into(), Vec::new()).await.unwrap().rows, [[SqliteValue::Integer(1)]]);
    assert!(!bucket.exists("n").await.unwrap());
    assert_fails_with(server.admin("a", script("later"), b"SELECT * FROM t").await, "no such table");

    for lost in ["a/sql/default.db", "a/store.db"] {
        fs::remove_file(server.path(lost)).unwrap();
        assert!(server.admin("a", Operation::Restore, &altered).await.is_err());
        assert_fails_with(server.admin("a", Operation::Backup, b"").await, "restore the store");
        server.admin("a", Operation::Restore, &backup).await.unwrap();
        assert_eq!(server.query("SELECT x FROM t").await.unwrap(), r#"{"x":1}"#);
    }
}

#[tokio::test]
async fn files_of_spin_are_imported_while_they_are_open_and_overwrite_only_on_request() {
    let server = TestServer::new().await;
    for content in [
        "PRAGMA page_size = 1024; PRAGMA journal_mode = WAL; CREATE TABLE t (x); INSERT INTO t (rowid) VALUES (7)",
        "CREATE TABLE spin_key_value (store, key, value); INSERT INTO spin_key_value VALUES ('default', 'n', x'35')",
    ] {
        let directory = TempDir::new().unwrap();
        let [file, copy] = ["spin.db", "copy.db"].map(|name| directory.path().join(name));
        let spin = rusqlite::Connection::open(&file).unwrap();
        spin.execute_batch(content).unwrap();
        prepare_import(&file, &copy).unwrap();

        let copy = fs::read(copy).unwrap();
        let import = |replace| server.admin("a", Operation::Import { database: "default".into(), replace }, &copy);
        import(false).await.unwrap();
        assert_fails_with(import(false).await, "--replace");
        import(true).await.unwrap();
    }

    assert_eq!(server.bucket("a").await.increment("n", 1).await.unwrap(), 6);
    let found = server.query("SELECT rowid FROM t; PRAGMA auto_vacuum; PRAGMA journal_mode").await.unwrap();
    assert_eq!(found.replace('\n', ""), r#"{"rowid":7}{"auto_vacuum":1}{"journal_mode":"wal"}"#);
}
