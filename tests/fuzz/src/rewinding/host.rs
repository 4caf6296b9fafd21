//! The interface that generated components import.

use std::sync::atomic::{AtomicU64, Ordering};

use wasmtime::component::{Linker, Resource, ResourceAny, ResourceType};
use wasmtime::{Engine, Result, StoreContextMut};

/// The two resource types.
pub(super) struct First;
struct Second;

/// The state of one request.
#[derive(Default)]
pub(super) struct Host {
    pub(super) request: u32,
    /// Everything that the guest has observed.
    pub(super) log: Vec<u64>,
    /// The random numbers that it has used.
    pub(super) seeds: Vec<u64>,
    /// Numbers of the resources that it has created and dropped.
    pub(super) created: u32,
    pub(super) dropped: u32,
}

impl Host {
    fn create<T: 'static>(&mut self) -> Resource<T> {
        self.created += 1;
        Resource::new_own(self.created)
    }
}

type Context<'a> = StoreContextMut<'a, Host>;

pub(super) fn linker(engine: &Engine) -> Linker<Host> {
    let mut linker = Linker::new(engine);
    define(&mut linker).unwrap();
    linker
}

fn define(linker: &mut Linker<Host>) -> Result<()> {
    static RANDOM: AtomicU64 = AtomicU64::new(1);

    let mut host = linker.instance("host")?;
    for (name, ty) in [("first", ResourceType::host::<First>()), ("second", ResourceType::host::<Second>())] {
        host.resource(name, ty, |mut context: Context, rep| {
            context.data_mut().dropped += 1;
            context.data_mut().log.push(rep.into());
            Ok(())
        })?;
    }
    host.func_wrap("request", |context: Context, (): ()| Ok((context.data().request,)))?;
    host.func_wrap("log", |mut context: Context, (value,): (u64,)| {
        context.data_mut().log.push(value);
        Ok(())
    })?;
    host.func_wrap("random", |_: Context, (): ()| Ok((RANDOM.fetch_add(1, Ordering::Relaxed),)))?;
    host.func_wrap("use-seed", |mut context: Context, (seed,): (u64,)| {
        context.data_mut().seeds.push(seed);
        Ok(())
    })?;
    host.func_wrap_async("wait", |_: Context, (): ()| Box::new(std::future::pending::<Result<()>>()))?;

    // Like a stream, this leaves a free slot in the host's table.
    host.func_wrap("consume", |mut context: Context, (value,): (ResourceAny,)| {
        context.data_mut().dropped += 1;
        value.try_into_resource::<First>(context).map(drop)
    })?;
    host.func_wrap("one", |mut context: Context, (): ()| Ok((context.data_mut().create::<First>(),)))?;
    host.func_wrap("either", |mut context: Context, (is_ok,): (bool,)| {
        let host = context.data_mut();
        Ok((if is_ok { Ok((7_u8, host.create::<Second>())) } else { Err(host.create::<First>()) },))
    })?;
    host.func_wrap("many", |mut context: Context, (count,): (u32,)| {
        let element = |index: u32| (u64::from(index), (index != 1).then(|| context.data_mut().create::<Second>()));
        Ok(((0..count).map(element).collect::<Vec<_>>(),))
    })
}
