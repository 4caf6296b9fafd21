//! One version of a plugin in the process of plugins.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use wasm::Digest;
use wasm::plugins::protocol::{Call, CallError, Reply};
use wasm::plugins::{World, scheduler};

use crate::artifacts::CompiledComponent;
use crate::blocking_channel::BlockingChannel;
use crate::plugin::OTHER_QUESTION;
use crate::plugin_spec::PluginObject;
use crate::process::{LoadedCode, PluginProcess};
use crate::reconcile::Resources;

/// Longest time for `declare`. The plugin's own limit may be too short for it, because it makes the first instance.
const DECLARE_MAX: Duration = Duration::from_secs(5);
/// A version works if at most one of this many calls fails: on a busy machine the best one misses a deadline.
const CALLS_PER_FAILURE: u64 = 100;

/// The answer of a component to `declare`.
#[derive(Debug, PartialEq)]
pub(crate) enum Declaration {
    /// Its world has no such function.
    Absent,
    Controller(Resources),
    Scheduler(scheduler::Declaration),
}

/// A component that was loaded with one specification.
#[derive(Debug)]
pub(crate) struct PluginVersion {
    pub(crate) object: PluginObject,
    /// Digest of its artifact.
    pub(crate) digest: String,
    /// Digest of its component.
    pub(crate) component: Digest,
    pub(crate) declaration: Declaration,
    code: LoadedCode,
    /// The channel of a scheduler component.
    channel: Option<Mutex<BlockingChannel>>,
    calls: AtomicU64,
    failures: AtomicU64,
}

impl PluginVersion {
    /// Loads a component, and asks for its declaration.
    pub(crate) async fn load(
        process: &Arc<PluginProcess>,
        object: PluginObject,
        digest: String,
        compiled: CompiledComponent,
    ) -> Result<Self, String> {
        let code = process.load(object.loading(), &compiled.code).await?;
        let declaration = declare(&code, &object).await.map_err(|why| format!("`declare` failed: {why}"))?;
        let channel = match object.world {
            World::Scheduler => Some(Mutex::new(process.open_channel().await.map_err(|error| error.to_string())?)),
            World::Admission | World::Cloud | World::Controller => None,
        };
        let (calls, failures) = (AtomicU64::new(0), AtomicU64::new(0));
        Ok(Self { object, digest, component: compiled.digest, declaration, code, channel, calls, failures })
    }

    /// Calls a function.
    pub(crate) async fn call(&self, call: Call) -> Result<Reply, String> {
        self.code.call(self.object.timeout, call).await.map_err(|error| describe(&self.object, &error))
    }

    /// Calls a function of a scheduler component.
    pub(crate) fn call_blocking(&self, call: Call) -> Result<Reply, String> {
        let channel = self.channel.as_ref().ok_or("it is no scheduler component")?;
        let mut channel = channel.lock().unwrap_or_else(PoisonError::into_inner);
        channel.call(self.code.number, self.object.timeout, call).map_err(|error| describe(&self.object, &error))
    }

    /// Counts a call.
    pub(crate) fn count(&self, has_failed: bool) {
        self.calls.fetch_add(1, Ordering::Relaxed);
        self.failures.fetch_add(has_failed.into(), Ordering::Relaxed);
    }

    /// Whether it works on this member; `None` before its first call.
    pub(crate) fn works(&self) -> Option<bool> {
        let calls = self.calls.load(Ordering::Relaxed);
        (calls > 0).then(|| self.failures.load(Ordering::Relaxed) <= calls / CALLS_PER_FAILURE)
    }
}

async fn declare(code: &LoadedCode, object: &PluginObject) -> Result<Declaration, String> {
    if matches!(object.world, World::Admission | World::Cloud) {
        return Ok(Declaration::Absent);
    }
    let reply = code.call(object.timeout.max(DECLARE_MAX), Call::Declare).await;
    match reply.map_err(|error| describe(object, &error))? {
        Reply::Resources(declaration) => Resources::of(&declaration).map(Declaration::Controller),
        Reply::Declaration(declaration) => Ok(Declaration::Scheduler(declaration)),
        _ => Err(OTHER_QUESTION.to_owned()),
    }
}

/// Converts an error to a message of one line. The backtrace of a trap is for our log.
fn describe(object: &PluginObject, error: &CallError) -> String {
    tracing::warn!(plugin = object.name, %error, "plugin failed");
    error.to_string().lines().next().unwrap_or_default().to_owned()
}
