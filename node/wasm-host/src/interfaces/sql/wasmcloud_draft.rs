//! `wasmcloud:postgres` 0.1.1-draft. It has the values of version 0.2, whose large bindings it shares.

use backends::postgres;
use wasmtime::component::{ComponentType, Linker, Lower};

use super::bindings::wasmcloud::postgres0_2_0::types::PgValue;
use super::wasmcloud::{self, CallError, Table};
use crate::ComponentState;
use crate::interfaces::{BackendInterface, HostInterface};

const TYPES: &str = "wasmcloud:postgres/types@0.1.1-draft";

pub(super) const WASMCLOUD_POSTGRES_DRAFT: HostInterface =
    HostInterface { names: &[TYPES, QUERY.name, PREPARED.name], link };

#[derive(ComponentType, Lower)]
#[component(record)]
struct ResultRowEntry {
    #[component(name = "column-name")]
    column_name: String,
    value: PgValue,
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum QueryError {
    #[component(name = "invalid-params")]
    InvalidParams(String),
    #[component(name = "invalid-query")]
    InvalidQuery(String),
    #[component(name = "unexpected")]
    Unexpected(String),
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum PrepareError {
    #[component(name = "unexpected")]
    Unexpected(String),
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum ExecError {
    #[component(name = "unknown-prepared-query")]
    UnknownPreparedQuery,
    #[component(name = "query-error")]
    Query(QueryError),
    #[component(name = "unexpected")]
    Unexpected(String),
}

fn link(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    linker.instance(TYPES)?;
    QUERY.link(linker)?;
    PREPARED.link(linker)
}

pub(super) const QUERY: BackendInterface = BackendInterface {
    name: "wasmcloud:postgres/query@0.1.1-draft",
    define: |import| {
        import.blocking("query", |state, label, (sql, values)| {
            Box::pin(async move {
                wasmcloud::run_query(&state.host, label, sql, values).await.map(rows).map_err(QueryError::from)
            })
        })?;
        import.blocking("query-batch", |state, label, (sql,)| {
            Box::pin(async move { wasmcloud::run_batch(&state.host, label, sql).await.map_err(QueryError::from) })
        })
    },
};

pub(super) const PREPARED: BackendInterface = BackendInterface {
    name: "wasmcloud:postgres/prepared@0.1.1-draft",
    define: |import| {
        import.blocking("prepare", |state, label, (sql,)| {
            let failed = |error: CallError| PrepareError::Unexpected(error.to_string());
            Box::pin(async move { wasmcloud::prepare(&state.host, label, sql).await.map_err(failed) })
        })?;
        import.blocking("exec", |state, label, (token, values): (String, _)| {
            Box::pin(async move {
                wasmcloud::run_prepared(&state.host, label, &token, values).await.map_err(ExecError::from)
            })
        })
    },
};

fn rows(Table { columns, rows, .. }: Table) -> Vec<Vec<ResultRowEntry>> {
    let entry = |(value, name): (PgValue, &String)| ResultRowEntry { column_name: name.clone(), value };
    rows.into_iter().map(|row| row.into_iter().zip(&columns).map(entry).collect()).collect()
}

impl From<CallError> for QueryError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Postgres(postgres::Error::Parameter(text)) => Self::InvalidParams(text),
            CallError::Postgres(postgres::Error::Server(error)) => Self::InvalidQuery(error.text),
            error => Self::Unexpected(error.to_string()),
        }
    }
}

impl From<CallError> for ExecError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::UnknownToken => Self::UnknownPreparedQuery,
            CallError::Postgres(postgres::Error::Parameter(_) | postgres::Error::Server(_)) => {
                Self::Query(error.into())
            }
            error => Self::Unexpected(error.to_string()),
        }
    }
}
