//! `wasmcloud:postgres` 0.2: statements on the configured database. Each call has a connection of its own.

use std::sync::Arc;

use backends::config::DEFAULT_LABEL;
use backends::postgres::{self, Connection, ServerError};
use wasm_types::AccessKind;
use wasmtime::component::HasSelf;

use super::bindings::wasmcloud::postgres0_2_0::types::{self, DbError, Error, PgValue, Row};
use super::bindings::wasmcloud::postgres0_2_0::{prepared, query};
use super::resources::{self, Instance, Streamed};
use super::wasmcloud_parameters::parameters;
use super::wasmcloud_results::value;
use crate::ComponentState;
use crate::interfaces::access_log::AccessDenied;
use crate::interfaces::{HostContext, HostInterface};

pub(super) const WASMCLOUD_POSTGRES: HostInterface = HostInterface {
    names: &["wasmcloud:postgres/types@0.2.0", "wasmcloud:postgres/query@0.2.0", "wasmcloud:postgres/prepared@0.2.0"],
    link: |linker| {
        types::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        query::add_to_linker::<_, HasSelf<_>>(linker, |state| state)?;
        prepared::add_to_linker::<_, HasSelf<_>>(linker, |state| state)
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

async fn connect(host: &HostContext) -> Result<Connection, CallError> {
    host.check_label(AccessKind::Database, &host.grants.databases, DEFAULT_LABEL)?;
    let address = host.backends.postgres_address(DEFAULT_LABEL).map_err(postgres::Error::from)?;
    Ok(host.backends.postgres().connect(&address).await.map_err(postgres::Error::from)?)
}

pub(super) async fn run_query(host: &HostContext, sql: String, values: Vec<PgValue>) -> Result<Table, CallError> {
    let connection = connect(host).await?;
    let mut result = connection.query(sql, parameters(values)?, |_| true).await?;
    let rows = result.take(value)?;
    Ok(Table { columns: result.columns.into_iter().map(|column| column.name).collect(), rows, size: result.size })
}

pub(super) async fn run_batch(host: &HostContext, sql: String) -> Result<(), CallError> {
    Ok(connect(host).await?.execute_batch(sql).await?)
}

pub(super) async fn prepare(host: &HostContext, sql: String) -> Result<String, CallError> {
    let token = format!("{TOKEN_PREFIX}{sql}");
    connect(host).await?.check(sql).await?;
    Ok(token)
}

pub(super) async fn run_prepared(host: &HostContext, token: &str, values: Vec<PgValue>) -> Result<u64, CallError> {
    let sql = token.strip_prefix(TOKEN_PREFIX).ok_or(CallError::UnknownToken)?;
    let connection = connect(host).await?;
    Ok(connection.execute(sql.to_owned(), parameters(values)?).await?)
}

type Outcome<T> = wasmtime::Result<Result<T, Error>>;

fn host<T>(instance: &Instance<T>) -> Arc<HostContext> {
    instance.with(|mut access| Arc::clone(&access.get().host))
}

impl types::Host for ComponentState {}

impl query::Host for ComponentState {}

impl prepared::Host for ComponentState {}

impl<T> query::HostWithStore<T> for HasSelf<ComponentState> {
    async fn query(instance: &Instance<T>, sql: String, values: Vec<PgValue>) -> Outcome<Streamed<String, Row, Error>> {
        match run_query(&host(instance), sql, values).await {
            Ok(Table { columns, rows, size }) => {
                Ok(resources::stream(instance, columns, rows, size)?.map_err(|error| Error::Other(error.to_string())))
            }
            Err(error) => Ok(Err(error.into())),
        }
    }

    async fn query_batch(instance: &Instance<T>, sql: String) -> Outcome<()> {
        Ok(run_batch(&host(instance), sql).await.map_err(Error::from))
    }
}

impl<T> prepared::HostWithStore<T> for HasSelf<ComponentState> {
    async fn prepare(instance: &Instance<T>, sql: String) -> Outcome<String> {
        Ok(prepare(&host(instance), sql).await.map_err(Error::from))
    }

    async fn exec(instance: &Instance<T>, token: String, values: Vec<PgValue>) -> Outcome<u64> {
        Ok(run_prepared(&host(instance), &token, values).await.map_err(Error::from))
    }
}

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
