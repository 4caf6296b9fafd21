//! Objects that the host keeps for components.

use std::cell::OnceCell;

use serde_json::Value;
use wasm_host::ComponentState;
use wasmtime::component::Resource;

use super::bindings::{admission_world, controller_world};
use super::state::PluginState;

/// Maximum size of the objects that an instance holds, in bytes of JSON: four lists of the maximum size.
const KEPT_MAX: usize = 64 << 20;
/// Maximum size of those that stay parsed, which takes many times the memory: more than the two objects of an update.
const PARSED_MAX: usize = 8 << 20;

/// A guest that reads more objects than it may hold.
#[derive(Debug, thiserror::Error)]
#[error("it holds more than {KEPT_MAX} bytes of objects: drop those that it no longer needs")]
pub(super) struct TooManyObjects;

/// An object under review, parsed when a component first reads it.
#[allow(unreachable_pub, reason = "re-exported by the generated module")]
#[derive(Debug)]
pub struct KeptObject {
    json: String,
    parsed: OnceCell<Value>,
}

impl KeptObject {
    pub(super) fn new(json: String) -> Self {
        Self { json, parsed: OnceCell::new() }
    }

    /// The value at a JSON pointer.
    fn value(&self, pointer: &str) -> Option<&Value> {
        // It was serialized by the server, so it can be parsed.
        self.parsed.get_or_init(|| serde_json::from_str(&self.json).unwrap_or_default()).pointer(pointer)
    }

    /// The value at a JSON pointer, as JSON.
    fn json(&self, pointer: &str) -> Option<String> {
        if pointer.is_empty() { Some(self.json.clone()) } else { self.value(pointer).map(Value::to_string) }
    }

    /// Names of fields, or indices of items.
    fn names(&self, pointer: &str) -> Vec<String> {
        match self.value(pointer) {
            Some(Value::Object(fields)) => fields.keys().cloned().collect(),
            Some(Value::Array(items)) => (0..items.len()).map(|index| index.to_string()).collect(),
            _ => Vec::new(),
        }
    }
}

fn kept_objects(state: &mut ComponentState) -> impl Iterator<Item = &mut KeptObject> {
    state.table.iter_mut().filter_map(|(_, entry)| entry.into_entry_mut().downcast_mut())
}

/// Checks that a guest may get further objects of this size.
pub(super) fn check_room(state: &mut ComponentState, bytes: usize) -> Result<(), TooManyObjects> {
    let kept: usize = kept_objects(state).map(|object| object.json.len()).sum();
    if kept + bytes > KEPT_MAX { Err(TooManyObjects) } else { Ok(()) }
}

/// Returns an object that is about to be read. If parsing it would exceed the limit, all others become unparsed again.
fn open<'a>(state: &'a mut ComponentState, handle: &Resource<KeptObject>) -> wasmtime::Result<&'a KeptObject> {
    let object = state.table.get(handle)?;
    let bytes = if object.parsed.get().is_none() { object.json.len() } else { 0 };
    if let Some(plugin) = PluginState::of(state).filter(|_| bytes > 0) {
        plugin.parsed_bytes += bytes;
        if plugin.parsed_bytes > PARSED_MAX {
            plugin.parsed_bytes = bytes;
            kept_objects(state).for_each(|object| drop(object.parsed.take()));
        }
    }
    Ok(state.table.get(handle)?)
}

/// Implements the interface `objects`, which several worlds have.
macro_rules! serve_objects {
    ($interface:path) => {
        const _: () = {
            use $interface as interface;

            impl interface::Host for ComponentState {}

            impl interface::HostObject for ComponentState {
                fn json(&mut self, object: Resource<KeptObject>, pointer: String) -> wasmtime::Result<Option<String>> {
                    Ok(open(self, &object)?.json(&pointer))
                }

                fn text(&mut self, object: Resource<KeptObject>, pointer: String) -> wasmtime::Result<Option<String>> {
                    Ok(open(self, &object)?.value(&pointer).and_then(Value::as_str).map(str::to_owned))
                }

                fn names(&mut self, object: Resource<KeptObject>, pointer: String) -> wasmtime::Result<Vec<String>> {
                    Ok(open(self, &object)?.names(&pointer))
                }

                fn drop(&mut self, object: Resource<KeptObject>) -> wasmtime::Result<()> {
                    self.table.delete(object)?;
                    Ok(())
                }
            }
        };
    };
}

serve_objects!(admission_world::bireme::admission::objects);
serve_objects!(controller_world::bireme::controller::objects);
