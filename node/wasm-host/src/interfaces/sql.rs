//! SQL interfaces: Spin's SQLite and MySQL, and the PostgreSQL interfaces of Spin and wasmCloud.

mod resources;

mod sqlite;
mod sqlite1;
mod sqlite2;

mod postgres;
mod postgres1;
mod postgres2;
mod postgres3;
#[expect(clippy::result_large_err, reason = "the error type is generated from WIT")]
mod postgres4;

mod mysql;
mod mysql_values;

mod wasmcloud;
mod wasmcloud_draft;
mod wasmcloud_parameters;
mod wasmcloud_results;

use super::{BackendInterface, HostInterface};

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from WIT")]
mod bindings {
    wasmtime::component::bindgen!({
        path: "wit/sql",
        world: "sql",
        imports: { default: async | trappable },
        with: {
            "spin:sqlite/sqlite.connection": super::sqlite::SqliteHandle,
            "fermyon:spin/postgres.connection": super::postgres::PostgresHandle,
            "fermyon:spin/mysql.connection": super::mysql::MysqlHandle,
            "spin:postgres/postgres.connection": super::postgres::PostgresHandle,
            "spin:postgres/postgres.connection-builder": super::postgres4::BuilderHandle,
        },
    });
}

pub(super) const INTERFACES: &[HostInterface] = &[
    sqlite::SPIN_SQLITE_3,
    sqlite2::SPIN_SQLITE_2,
    sqlite1::SPIN_SQLITE_1,
    postgres1::SPIN_POSTGRES_1,
    postgres2::SPIN_POSTGRES_2,
    postgres3::SPIN_POSTGRES_3,
    postgres4::SPIN_POSTGRES_4,
    mysql::SPIN_MYSQL_1,
    mysql::SPIN_MYSQL_2,
    mysql::SPIN_MYSQL_3,
    wasmcloud::WASMCLOUD_POSTGRES,
    wasmcloud_draft::WASMCLOUD_POSTGRES_DRAFT,
];

pub(super) const NAMED: &[BackendInterface] =
    &[wasmcloud::QUERY, wasmcloud::PREPARED, wasmcloud_draft::QUERY, wasmcloud_draft::PREPARED];
