//! The guests' SQLite databases. A guest's SQL can leave neither its file nor the quota.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use parking_lot::Mutex;
use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, ErrorCode};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::catalog::Catalog;
use super::external::ExternalDatabase;
use super::integrity::{self, OpenFiles};
use super::quota::Part;
use super::temporary::TemporarySpace;
use super::{OrFailed, blocking, layout, lock};
use crate::sql::{MAX_RESULT, SqliteConnection, SqliteResult, SqliteValue};
use crate::{Error, OPERATION_TIMEOUT, Result};

/// Maximum duration of a statement.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of open connections to the databases of one store.
pub(super) const MAX_CONNECTIONS: usize = 128;

/// Maximum number of databases of one store.
const MAX_DATABASES: usize = 64;

/// Maximum length of a string, a blob or a row in bytes.
const MAX_LENGTH: i32 = 32 << 20;

/// Number of instructions of SQLite between two checks of the deadline.
const CHECK_INTERVAL: i32 = 1000;

/// Pages beyond the quota that a deletion may use to rebalance its tables.
const DELETION_PAGES: u64 = 64;

/// Size of a write-ahead log from which writes wait until it is emptied. An open transaction keeps it growing.
const MAX_LOG: u64 = 256 << 20;

/// Space for the temporary files of a store with a small quota, in bytes.
const MIN_TEMPORARY_SPACE: u64 = 256 << 20;

/// Memory of all results that the statements of this process are collecting, in bytes.
static RESULT_MEMORY: Semaphore = Semaphore::const_new(2 * MAX_RESULT);

/// A query that returns a row if the database has a table.
pub(in crate::default_store) const ANY_TABLE: &str = "SELECT 1 FROM sqlite_schema LIMIT 1";

/// Pragmas that may have an argument.
const ALLOWED_PRAGMAS: &str = "analysis_limit application_id automatic_index case_sensitive_like defer_foreign_keys \
    foreign_key_check foreign_key_list foreign_keys ignore_check_constraints index_info index_list index_xinfo \
    integrity_check legacy_alter_table optimize query_only quick_check recursive_triggers table_info table_list \
    table_xinfo user_version wal_checkpoint";

/// Pragmas that applications commonly set for speed. The store keeps its own values.
const IGNORED_PRAGMAS: &str = "auto_vacuum busy_timeout cache_size encoding journal_mode journal_size_limit \
    locking_mode mmap_size page_size synchronous temp_store wal_autocheckpoint";

/// The databases of one store.
pub(super) struct Databases {
    directory: PathBuf,
    catalog: Arc<Catalog>,
    /// One idle connection per database. Without it, each guest that closes its own would cause a checkpoint.
    idle: Mutex<HashMap<String, (Connection, OpenFiles)>>,
    slots: Arc<Semaphore>,
    temporary: Arc<TemporarySpace>,
}

impl Databases {
    pub(super) fn open(directory: PathBuf, catalog: Arc<Catalog>) -> Result<Self> {
        for label in catalog.transaction(labels)? {
            // A damaged database fails when it is opened, and does not take the others with it.
            let size = first_connection(&path(&directory, &label)).and_then(|connection| layout::size(&connection));
            catalog.quota.record(Part::Database(label), size.unwrap_or_default());
        }
        let temporary = TemporarySpace::new(directory.clone());
        Ok(Self {
            directory,
            catalog,
            temporary,
            idle: Mutex::default(),
            slots: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
        })
    }

    pub(super) async fn connect(self: Arc<Self>, label: String) -> Result<GuestConnection> {
        let slot = acquire_slot(&self.slots).await?;
        blocking(move || {
            let files = self.create(&label, &path(&self.directory, &label))?;
            let connection = layout::connect(&files.path)?;
            GuestConnection::new(connection, files, Owner::Store(self, Part::Database(label)), slot)
        })
        .await
    }

    /// Opens a connection without the restrictions of a guest. It blocks.
    pub(super) fn connect_trusted(&self, label: &str) -> Result<Connection> {
        layout::connect(&self.create(label, &path(&self.directory, label))?.path)
    }

    /// Whether any database has a table.
    pub(super) fn have_tables(&self) -> Result<bool> {
        for label in self.catalog.transaction(labels)? {
            if self.connect_trusted(&label)?.prepare(ANY_TABLE).or_failed()?.exists([]).or_failed()? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Forgets the damaged databases, and appends `suffix` to what remains of their files. Returns their labels.
    pub(super) fn set_damaged_aside(&self, suffix: &str) -> Result<Vec<String>> {
        let mut damaged = self.catalog.transaction(labels)?;
        damaged.retain(|label| matches!(self.create(label, &path(&self.directory, label)), Err(Error::Damaged { .. })));

        let mut idle = lock(&self.idle);
        for label in &damaged {
            let files = ["", integrity::LOG, integrity::LOG_INDEX];
            let files = files.map(|ending| integrity::with_suffix(&path(&self.directory, label), ending));
            for file in files.iter().filter(|file| file.exists()) {
                let renamed = std::fs::rename(file, integrity::with_suffix(file, suffix));
                renamed.map_err(|error| Error::failed(format!("rename {}", file.display()), error))?;
            }

            idle.remove(label);
            self.catalog
                .transaction(|open| open.execute("DELETE FROM databases WHERE label = ?1", [label]).or_failed())?;
            self.catalog.quota.record(Part::Database(label.clone()), 0);
        }
        Ok(damaged)
    }

    /// Creates a database, unless the catalog has it, and checks its files.
    fn create(&self, label: &str, file: &Path) -> Result<OpenFiles> {
        let mut idle = lock(&self.idle);
        if let Some((_, files)) = idle.get(label) {
            files.check().map_err(|error| layout::damaged(file, error))?;
            return Ok(files.clone());
        }

        self.catalog.transaction(|transaction| {
            let labels = labels(transaction)?;
            if labels.iter().any(|known| known == label) {
                return Ok(());
            }
            if labels.len() >= MAX_DATABASES {
                return Err(Error::InvalidArgument(format!("a store can have at most {MAX_DATABASES} databases")));
            }
            drop(layout::create_database(file)?);
            layout::sync(&self.directory).map_err(|error| Error::failed("create the database", error))?;
            transaction.execute("INSERT INTO databases VALUES (?1)", [label]).or_failed().map(drop)
        })?;

        let connection = first_connection(file)?;
        self.catalog.quota.record(Part::Database(label.to_owned()), layout::size(&connection)?);
        let files = OpenFiles::of(file).map_err(|error| layout::damaged(file, error))?;
        idle.insert(label.to_owned(), (connection, files.clone()));
        Ok(files)
    }
}

fn first_connection(file: &Path) -> Result<Connection> {
    integrity::check_log(file)?;
    layout::connect(file)
}

/// Waits for one of [`MAX_CONNECTIONS`] slots.
pub(super) async fn acquire_slot(slots: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit> {
    match tokio::time::timeout(OPERATION_TIMEOUT / 2, Arc::clone(slots).acquire_owned()).await {
        Ok(Ok(slot)) => Ok(slot),
        _ => Err(Error::failed("open the database", format!("all {MAX_CONNECTIONS} connections are in use"))),
    }
}

pub(super) fn labels(connection: &Connection) -> Result<Vec<String>> {
    let mut statement = connection.prepare("SELECT label FROM databases").or_failed()?;
    statement.query_map([], |row| row.get::<_, String>(0)).and_then(Iterator::collect).or_failed()
}

/// Returns the file of a database. Unusual characters of the label are percent-encoded.
pub(super) fn path(directory: &Path, label: &str) -> PathBuf {
    let encode = |byte: u8| match byte {
        b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    directory.join(label.bytes().map(encode).collect::<String>() + ".db")
}

/// State that the callbacks of a connection share with its owner.
#[derive(Default)]
struct Control {
    /// Whether the store's own statement is running.
    is_trusted: AtomicBool,
    is_closed: AtomicBool,
    ignores_deadline: AtomicBool,
    deadline: Mutex<Option<Instant>>,
}

fn restrict(connection: &mut Connection, control: &Arc<Control>) -> rusqlite::Result<()> {
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_LENGTH)?;

    let progress = Arc::clone(control);
    let must_stop = move || {
        let deadline = *lock(&progress.deadline);
        let is_late = |end| Instant::now() > end && !progress.ignores_deadline.load(Ordering::Relaxed);
        deadline.is_some_and(|end| progress.is_closed.load(Ordering::Relaxed) || is_late(end))
    };
    connection.progress_handler(CHECK_INTERVAL, Some(must_stop))?;

    let control = Arc::clone(control);
    connection.authorizer(Some(move |context: AuthContext<'_>| {
        if control.is_trusted.load(Ordering::Relaxed) { Authorization::Allow } else { authorize(&context.action) }
    }))
}

fn authorize(action: &AuthAction<'_>) -> Authorization {
    let lists = |list: &str, name: &str| list.split(' ').any(|listed| listed.eq_ignore_ascii_case(name));
    match *action {
        // These databases are temporary. `VACUUM` attaches the first; `VACUUM INTO` attaches a file.
        AuthAction::Attach { filename: "" | ":memory:" } => Authorization::Allow,
        // An `ATTACH` whose file name is an expression is an unknown action.
        AuthAction::Attach { .. } | AuthAction::Unknown { .. } => Authorization::Deny,
        AuthAction::Function { function_name } if lists("load_extension fts3_tokenizer", function_name) => {
            Authorization::Deny
        }
        AuthAction::Pragma { pragma_name, pragma_value: Some(_) } if !lists(ALLOWED_PRAGMAS, pragma_name) => {
            if lists(IGNORED_PRAGMAS, pragma_name) { Authorization::Ignore } else { Authorization::Deny }
        }
        _ => Authorization::Allow,
    }
}

/// A guest's connection.
pub(super) struct GuestConnection {
    session: Arc<tokio::sync::Mutex<Session>>,
    control: Arc<Control>,
}

impl GuestConnection {
    /// Restricts a connection to what a guest may do.
    pub(super) fn new(
        mut connection: Connection,
        files: OpenFiles,
        owner: Owner,
        slot: OwnedSemaphorePermit,
    ) -> Result<Self> {
        if owner.temporary_space().is_some() {
            connection.execute_batch("PRAGMA temp_store = FILE").or_failed()?;
        }

        let control = Arc::new(Control::default());
        restrict(&mut connection, &control).or_failed()?;
        let session = Session { connection, control: Arc::clone(&control), owner, files, _slot: slot };
        Ok(Self { session: Arc::new(tokio::sync::Mutex::new(session)), control })
    }

    /// Lifts [`STATEMENT_TIMEOUT`]. Dropping the connection still stops its statement.
    pub(super) fn without_timeout(self) -> Self {
        self.control.ignores_deadline.store(true, Ordering::Relaxed);
        self
    }
}

impl Drop for GuestConnection {
    fn drop(&mut self) {
        self.control.is_closed.store(true, Ordering::Relaxed);
    }
}

#[async_trait]
impl SqliteConnection for GuestConnection {
    async fn execute(&self, statement: String, parameters: Vec<SqliteValue>) -> Result<SqliteResult> {
        let session = Arc::clone(&self.session).lock_owned().await;
        blocking(move || session.execute(&statement, parameters)).await
    }
}

/// The owner of a database.
pub(super) enum Owner {
    /// A store, toward whose quota it counts.
    Store(Arc<Databases>, Part),
    /// A volume of the container.
    Volume(Arc<ExternalDatabase>),
}

impl Owner {
    /// Returns the space for temporary files, and its limit in bytes.
    fn temporary_space(&self) -> Option<(&Arc<TemporarySpace>, u64)> {
        match self {
            Self::Store(databases, _) => {
                // While a sort merges its runs, it can hold a row twice.
                let limit = databases.catalog.quota.limit().saturating_mul(2);
                Some((&databases.temporary, limit.max(MIN_TEMPORARY_SPACE)))
            }
            Self::Volume(database) => Some((database.temporary.as_ref()?, u64::MAX)),
        }
    }
}

/// The part of a connection that a running statement keeps alive.
struct Session {
    connection: Connection,
    control: Arc<Control>,
    owner: Owner,
    files: OpenFiles,
    _slot: OwnedSemaphorePermit,
}

impl Session {
    /// Runs a statement. Its result counts only if the files were in place before and after it.
    fn execute(&self, sql: &str, parameters: Vec<SqliteValue>) -> Result<SqliteResult> {
        self.check_files()?;
        let result = match self.owner.temporary_space() {
            Some((space, limit)) => space.provide(limit, || self.run(sql, parameters)),
            None => self.run(sql, parameters),
        };
        self.check_files().and(result)
    }

    fn check_files(&self) -> Result<()> {
        self.files.check().map_err(|error| match &self.owner {
            Owner::Store(..) => layout::damaged(&self.files.path, error),
            Owner::Volume(database) => database.failed(error),
        })
    }

    fn run(&self, sql: &str, parameters: Vec<SqliteValue>) -> Result<SqliteResult> {
        let mut statement = match self.connection.prepare_cached(sql) {
            Err(rusqlite::Error::Empty) => return Ok(SqliteResult::default()),
            prepared => prepared.map_err(statement_error)?,
        };
        let (writes, was_in_transaction) = (!statement.readonly(), !self.connection.is_autocommit());
        if writes {
            self.limit_growth(sql)?;
        }

        *lock(&self.control.deadline) = Some(Instant::now() + STATEMENT_TIMEOUT);
        let rows = rows(&mut statement, parameters);
        *lock(&self.control.deadline) = None;

        if writes || (was_in_transaction && self.connection.is_autocommit()) {
            self.record_size();
        }
        Ok(SqliteResult {
            columns: statement.column_names().map(str::to_owned).collect(),
            rows: rows?,
            last_insert_rowid: self.connection.last_insert_rowid(),
            changes: self.connection.changes(),
        })
    }

    /// Limits the file to the space that the rest of the store leaves.
    fn limit_growth(&self, sql: &str) -> Result<()> {
        let Owner::Store(databases, part) = &self.owner else { return Ok(()) };
        let verb = sql.split_whitespace().next().unwrap_or_default();
        let deletes = ["delete", "drop"].iter().any(|word| verb.eq_ignore_ascii_case(word));
        let available = databases.catalog.quota.available_to(part) / layout::PAGE;
        let pages = (available + if deletes { DELETION_PAGES } else { 0 }).clamp(1, u64::from(u32::MAX - 1));

        let log_size = || std::fs::metadata(self.files.path.with_extension("db-wal")).map_or(0, |log| log.len());
        if self.connection.is_autocommit() && log_size() > MAX_LOG {
            self.connection.execute_batch("PRAGMA wal_checkpoint(TRUNCATE)").or_failed()?;
            if log_size() > MAX_LOG {
                return Err(Error::failed("write", "another connection has kept a transaction open for too long"));
            }
        }

        self.control.is_trusted.store(true, Ordering::Relaxed);
        let limited = self.connection.execute_batch(&format!("PRAGMA main.max_page_count = {pages}"));
        self.control.is_trusted.store(false, Ordering::Relaxed);
        limited.map_err(statement_error)
    }

    fn record_size(&self) {
        if let Owner::Store(databases, part) = &self.owner
            && let Ok(size) = layout::size(&self.connection)
        {
            databases.catalog.quota.record(part.clone(), size);
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if !self.connection.is_autocommit() && self.connection.execute_batch("ROLLBACK").is_ok() {
            self.record_size();
        }
    }
}

fn rows(statement: &mut rusqlite::Statement<'_>, parameters: Vec<SqliteValue>) -> Result<Vec<Vec<SqliteValue>>> {
    let parameters = parameters.into_iter().map(|parameter| match parameter {
        SqliteValue::Null => Value::Null,
        SqliteValue::Integer(number) => Value::Integer(number),
        SqliteValue::Real(number) => Value::Real(number),
        SqliteValue::Text(text) => Value::Text(text),
        SqliteValue::Blob(bytes) => Value::Blob(bytes),
    });
    let mut cursor = statement.query(rusqlite::params_from_iter(parameters)).map_err(statement_error)?;

    let mut rows = Vec::new();
    let mut memory = reserve(0)?;
    while let Some(row) = cursor.next().map_err(statement_error)? {
        let mut values = Vec::with_capacity(row.as_ref().column_count());
        memory.merge(reserve(size_of_val(&values))?);
        for column in 0..row.as_ref().column_count() {
            let (value, length) = match row.get_ref(column).map_err(statement_error)? {
                ValueRef::Null => (SqliteValue::Null, 0),
                ValueRef::Integer(number) => (SqliteValue::Integer(number), 0),
                ValueRef::Real(number) => (SqliteValue::Real(number), 0),
                ValueRef::Text(bytes) => {
                    let text = String::from_utf8_lossy(bytes).into_owned();
                    let length = text.len();
                    (SqliteValue::Text(text), length)
                }
                ValueRef::Blob(bytes) => (SqliteValue::Blob(bytes.to_vec()), bytes.len()),
            };
            memory.merge(reserve(size_of::<SqliteValue>() + length)?);
            if memory.num_permits() > MAX_RESULT {
                return Err(Error::InvalidArgument(format!("the result exceeds the limit of {MAX_RESULT} bytes")));
            }
            values.push(value);
        }
        rows.push(values);
    }
    Ok(rows)
}

fn reserve(bytes: usize) -> Result<SemaphorePermit<'static>> {
    let reserved = RESULT_MEMORY.try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX));
    reserved.map_err(|_| Error::failed("execute the statement", "too many large results are being read; try again"))
}

fn statement_error(error: rusqlite::Error) -> Error {
    let attempt = "execute the statement";
    match error.sqlite_error_code() {
        Some(ErrorCode::DiskFull) => Error::QuotaExceeded,
        Some(ErrorCode::OperationInterrupted) => {
            Error::failed(attempt, format!("it took longer than {} s", STATEMENT_TIMEOUT.as_secs()))
        }
        _ => Error::failed(attempt, error),
    }
}
