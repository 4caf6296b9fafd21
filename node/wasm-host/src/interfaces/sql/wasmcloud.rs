//! `wasmcloud:postgres` 0.2: statements on the configured database. Each call has a connection of its own.

use std::sync::Arc;

use backends::postgres::{self, Connection, ServerError};
use wasm_types::AccessKind;
use wasmtime::component::HasSelf;

use super::bindings::wasmcloud::postgres0_2_0::types::{self, DbError, Error, PgValue, Row};
use super::resources::{self, Instance};
use super::wasmcloud_parameters::parameters;
use super::wasmcloud_results::value;
use crate::ComponentState;
use crate::interfaces::access_log::AccessDenied;
use crate::interfaces::{BackendInterface, HostContext, HostInterface};

pub(super) const WASMCLOUD_POSTGRES: HostInterface = HostInterface {
    names: &["wasmcloud:postgres/types@0.2.0", QUERY.name, PREPARED.name],
    link: |linker| {
        types::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        QUERY.link(linker)?;
        PREPARED.link(linker)
    },
};

pub(super) const QUERY: BackendInterface = BackendInterface {
    name: "wasmcloud:postgres/query@0.2.0",
    define: |import| {
        import.concurrent("query", |instance, label, (sql, values)| {
            Box::pin(async move {
                match run_query(&host(instance), label, sql, values).await {
                    Ok(Table { columns, rows, size }) => {
                        let stream = resources::stream::<_, _, _, Error>(instance, columns, rows, size)?;
                        Ok(stream.map_err(|error| Error::Other(error.to_string())))
                    }
                    Err(error) => Ok(Err(error.into())),
                }
            })
        })?;
        import.concurrent("query-batch", |instance, label, (sql,)| {
            Box::pin(async move { Ok(run_batch(&host(instance), label, sql).await.map_err(Error::from)) })
        })
    },
};

pub(super) const PREPARED: BackendInterface = BackendInterface {
    name: "wasmcloud:postgres/prepared@0.2.0",
    define: |import| {
        import.concurrent("prepare", |instance, label, (sql,)| {
            Box::pin(async move { Ok(prepare(&host(instance), label, sql).await.map_err(Error::from)) })
        })?;
        import.concurrent("exec", |instance, label, (token, values): (String, _)| {
            Box::pin(async move { Ok(run_prepared(&host(instance), label, &token, values).await.map_err(Error::from)) })
        })
    },
};

/// A prepared statement's token is this prefix and the statement. So it is valid in every instance, and the host keeps
/// nothing for it.
const TOKEN_PREFIX: &str = "prepared:";

/// Reason why a call of either version failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error(transparent)]
    Denied(#[from] AccessDenied),
    #[error("the token is not that of a prepared statement")]
    UnknownToken,
    #[error(transparent)]
    Postgres(#[from] postgres::Error),
}

/// Result of a query.
pub(super) struct Table {
    pub(super) columns: Vec<String>,
    pub(super) rows: Vec<Row>,
    /// Approximate size in bytes.
    size: usize,
}

async fn connect(host: &HostContext, label: &str) -> Result<Connection, CallError> {
    host.check_label(AccessKind::Database, &host.grants.databases, label)?;
    let address = host.backends.postgres_address(label).map_err(postgres::Error::from)?;
    Ok(host.backends.postgres().connect(&address).await.map_err(postgres::Error::from)?)
}

pub(super) async fn run_query(
    host: &HostContext,
    label: &str,
    sql: String,
    values: Vec<PgValue>,
) -> Result<Table, CallError> {
    let connection = connect(host, label).await?;
    let mut result = connection.query(sql, parameters(values)?, |_| true).await?;
    let rows = result.take(value)?;
    Ok(Table { columns: result.columns.into_iter().map(|column| column.name).collect(), rows, size: result.size })
}

pub(super) async fn run_batch(host: &HostContext, label: &str, sql: String) -> Result<(), CallError> {
    Ok(connect(host, label).await?.execute_batch(sql).await?)
}

pub(super) async fn prepare(host: &HostContext, label: &str, sql: String) -> Result<String, CallError> {
    let token = format!("{TOKEN_PREFIX}{sql}");
    connect(host, label).await?.check(sql).await?;
    Ok(token)
}

pub(super) async fn run_prepared(
    host: &HostContext,
    label: &str,
    token: &str,
    values: Vec<PgValue>,
) -> Result<u64, CallError> {
    let sql = token.strip_prefix(TOKEN_PREFIX).ok_or(CallError::UnknownToken)?;
    let connection = connect(host, label).await?;
    Ok(connection.execute(sql.to_owned(), parameters(values)?).await?)
}

fn host<T>(instance: &Instance<T>) -> Arc<HostContext> {
    instance.with(|mut access| Arc::clone(&access.get().host))
}

impl types::Host for ComponentState {}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        let text = error.to_string();
        match error {
            CallError::Denied(_) => Self::AccessDenied,
            CallError::UnknownToken => Self::UnknownPreparedStatement,
            CallError::Postgres(postgres::Error::Server(error)) => {
                let ServerError { severity, code, message, detail, extras, .. } = *error;
                Self::QueryFailed(DbError { code, severity, message, detail, extras })
            }
            CallError::Postgres(postgres::Error::Connection(_)) => Self::ConnectionFailed(text),
            CallError::Postgres(postgres::Error::Timeout) => Self::Timeout,
            CallError::Postgres(postgres::Error::Parameter(_)) => Self::InvalidParams(text),
            CallError::Postgres(postgres::Error::Conversion(_)) => Self::ValueConversionFailed(text),
            CallError::Postgres(postgres::Error::ResultTooLarge) => Self::Other(text),
        }
    }
}
