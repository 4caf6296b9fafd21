//! `fermyon:spin/sqlite`. It is a subset of `spin:sqlite`, so it is linked to the same types and functions.

use wasmtime::component::{Linker, Resource, ResourceType};

use super::bindings::spin::sqlite::sqlite::{HostConnection, Value};
use super::sqlite::SqliteHandle;
use crate::ComponentState;
use crate::interfaces::HostInterface;

const NAME: &str = "fermyon:spin/sqlite@2.0.0";

pub(super) const SPIN_SQLITE_2: HostInterface = HostInterface { names: &[NAME], link };

fn link(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    let mut interface = linker.instance(NAME)?;
    interface.resource("connection", ResourceType::host::<SqliteHandle>(), |mut store, number| {
        store.data_mut().table.delete(Resource::<SqliteHandle>::new_own(number))?;
        Ok(())
    })?;
    interface.func_wrap_async("[static]connection.open", |mut store, (label,): (String,)| {
        Box::new(async move { Ok((HostConnection::open(store.data_mut(), label).await?,)) })
    })?;
    interface.func_wrap_async(
        "[method]connection.execute",
        |mut store, (this, sql, values): (Resource<SqliteHandle>, String, Vec<Value>)| {
            Box::new(async move { Ok((HostConnection::execute(store.data_mut(), this, sql, values).await?,)) })
        },
    )
}
