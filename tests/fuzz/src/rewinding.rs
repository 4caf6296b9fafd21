//! Runs generated requests on rewound instances and on fresh ones, and compares all that the guest can observe.
//!
//! The fresh instances are those of the original component, in memories that Wasmtime allocates itself.

mod generator;
mod host;

use std::collections::HashSet;
use std::sync::LazyLock;

use futures::FutureExt;
use futures::executor::block_on;
use wasm::rewind::{HandleSlots, RewindableStore, SpareMemories, instrument};
use wasm::{Abi, EngineKind};
use wasmtime::component::{Component, Instance, InstancePre, Resource};
use wasmtime::{Engine, OptLevel, Store};

use generator::{Choices, Program};
use host::{First, Host};

/// Requests for each component.
const REQUESTS: usize = 24;

/// The engines of the fresh and the rewound instances, for each ABI.
static ENGINES: LazyLock<[[Engine; 2]; 2]> = LazyLock::new(|| {
    let engine = |kind, abi| Engine::new(wasm::engine::config(kind, abi).cranelift_opt_level(OptLevel::None)).unwrap();
    Abi::ALL.map(|abi| [EngineKind::Compile, EngineKind::Worker].map(|kind| engine(kind, abi)))
});

/// The numbers of requests by the way in which they got their instance.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    /// Rewound after a request that had kept no handle.
    pub rewound: usize,
    /// Rewound after one that had.
    pub rewound_with_handles: usize,
    /// New, in the memories of an earlier one.
    pub recycled: usize,
    /// Completely new.
    pub new: usize,
}

pub(crate) fn generated(data: &[u8]) {
    compare_rewinding(data);
}

/// Checks the component and the requests that the bytes select.
pub fn compare_rewinding(data: &[u8]) -> Coverage {
    let mut choices = Choices::new(data);
    let program = Program::generate(&mut choices);
    let bytes = wat::parse_str(&program.text).unwrap();
    let [fresh_engine, engine] = ENGINES.iter().find(|[engine, _]| Abi::of(engine) == program.abi).unwrap();

    let instrumented = instrument(&bytes, engine.get_wasm_features());
    assert_eq!(instrumented.is_ok(), program.is_restorable, "{:?}\n{}", instrumented.err(), program.text);
    let link =
        |engine, bytes: &[u8]| host::linker(engine).instantiate_pre(&Component::new(engine, bytes).unwrap()).unwrap();
    let fresh = link(fresh_engine, &bytes);
    let mut server = Server::new(link(engine, instrumented.as_deref().unwrap_or(&bytes)));

    let (mut history, mut seeds) = (Vec::new(), HashSet::new());
    for _ in 0..REQUESTS {
        let request = choices.below(program.requests);
        history.push(request);

        let mut store = new_store(fresh_engine);
        let instance = block_on(fresh.instantiate_async(&mut store)).unwrap();
        let (expected, actual) = (call(&mut store, instance, request), server.handle(request));
        assert_eq!(
            (&actual.0, &actual.1.log),
            (&expected.0, &expected.1.log),
            "requests {history:?}\n{}",
            program.text
        );
        assert!(actual.1.seeds.iter().all(|seed| seeds.insert(*seed)), "a random number repeats\n{}", program.text);
    }
    server.coverage
}

/// The end of a request.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Returned,
    Trapped(String),
    Cancelled,
}

fn new_store(engine: &Engine) -> Store<Host> {
    let mut store = Store::new(engine, Host::default());
    store.set_epoch_deadline(1);
    store
}

/// Runs a request until it waits, and takes the host's state.
fn call(store: &mut Store<Host>, instance: Instance, request: u32) -> (Outcome, Host) {
    let run = instance.get_typed_func::<(Resource<First>,), ()>(&mut *store, "run").unwrap();
    store.data_mut().request = request;
    let outcome = match run.call_async(&mut *store, (Resource::new_own(0),)).now_or_never() {
        Some(Ok(())) => Outcome::Returned,
        Some(Err(error)) => Outcome::Trapped(error.root_cause().to_string()),
        None => Outcome::Cancelled,
    };
    (outcome, std::mem::take(store.data_mut()))
}

/// Uses instances as a busy worker does.
struct Server {
    linked: InstancePre<Host>,
    slots: HandleSlots,
    /// A rewound instance, and whether its last request had kept handles.
    idle: Option<(RewindableStore<Host>, Instance, bool)>,
    spare: Option<SpareMemories>,
    coverage: Coverage,
}

impl Server {
    fn new(linked: InstancePre<Host>) -> Self {
        Self { linked, slots: HandleSlots::default(), idle: None, spare: None, coverage: Coverage::default() }
    }

    fn handle(&mut self, request: u32) -> (Outcome, Host) {
        let (mut store, instance) = self.check_out();
        let (outcome, host) = call(&mut store, instance, request);
        if outcome == Outcome::Returned {
            match block_on(store.rewind()) {
                Ok(store) => {
                    assert_eq!(store.data().dropped, 0, "rewinding has run a destructor");
                    self.idle = Some((store, instance, host.created + 1 > host.dropped));
                }
                Err((_, spare)) => self.spare = spare,
            }
        }
        (outcome, host)
    }

    fn check_out(&mut self) -> (RewindableStore<Host>, Instance) {
        let Coverage { rewound, rewound_with_handles, recycled, new } = &mut self.coverage;
        if let Some((mut store, instance, had_handles)) = self.idle.take() {
            store.protect().unwrap();
            *if had_handles { rewound_with_handles } else { rewound } += 1;
            return (store, instance);
        }

        *if self.spare.is_some() { recycled } else { new } += 1;
        let mut store = RewindableStore::new(new_store(self.linked.engine()));
        let instance = block_on(store.instantiate(&self.linked, self.spare.take())).unwrap();
        // Without a snapshot, the instance is not rewound.
        drop(block_on(store.take_snapshot(instance, &self.slots)));
        (store, instance)
    }
}
