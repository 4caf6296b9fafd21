//! Additions to a component that let its instances be rewound. The code of its modules stays as it is.
//!
//! - Each module exports its memories and mutable globals ([`module`]).
//! - Each imported function gets a [wrapper](wrappers), which records that it was called and the types of new handles.
//! - Each *part*, a component with core instances, gets [functions](helpers) that save and restore its state. The
//!   outermost component exports those of all parts.

mod component;
mod helpers;
mod layout;
mod module;
mod wrappers;
mod writer;

use std::fmt;

use wasm_encoder::reencode;
use wasmparser::{Encoding, Parser, Payload, Validator, WasmFeatures};

use component::ComponentRewriter;
use module::ModuleRewriter;

/// Beginning of the names of all added exports.
pub(crate) const EXPORT_PREFIX: &str = "bireme-rewind-";

/// A function that an instrumented component exports.
#[derive(Clone, Copy, Debug)]
pub(super) enum Export {
    /// `func(slots: u32) -> bool` saves the globals of a part. It returns whether the part has called no import so far, and
    /// that many slots of its table are like new ones.
    Save(usize),
    /// `func(slots: u32) -> u64` restores the globals of a part and sorts its free handles. It returns those in use, as bits.
    Restore(usize),
    /// `func(handle: u32) -> u32` returns the number of a handle's resource type, as far as that is known, or else zero.
    TypeOf,
    /// `func(handle: u32) -> own<T>` gives up a handle of the resource type with this number.
    Take(u32),
}

impl fmt::Display for Export {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Save(part) => write!(f, "{EXPORT_PREFIX}save{part}"),
            Self::Restore(part) => write!(f, "{EXPORT_PREFIX}restore{part}"),
            Self::TypeOf => write!(f, "{EXPORT_PREFIX}type-of"),
            Self::Take(number) => write!(f, "{EXPORT_PREFIX}take{number}"),
        }
    }
}

/// Whether a compiled component has the added functions.
pub(crate) fn is_instrumented(component: &wasmtime::component::Component) -> bool {
    component.get_export_index(None, Export::Save(0).to_string()).is_some()
}

/// The reason why the instances of a component cannot be rewound.
#[derive(Debug, thiserror::Error)]
pub enum InstrumentError {
    /// It has this kind of state.
    #[error("the component has {0}, which cannot be restored")]
    Unrestorable(&'static str),
    /// It is invalid, or would be with the additions, for example because they exceed a limit.
    #[error("the component is not valid")]
    Invalid(#[from] wasmparser::BinaryReaderError),
    /// It cannot be written.
    #[error("cannot encode the component")]
    Encoding(#[from] reencode::Error),
}

/// Returns the component with the functions that [`super::RewindableStore`] needs.
///
/// # Errors
/// [`InstrumentError`]. The component may still run without being rewound.
pub fn instrument(bytes: &[u8], features: WasmFeatures) -> Result<Vec<u8>, InstrumentError> {
    let mut validator = Validator::new_with_features(features);
    let (mut parents, mut current, mut module) = (Vec::new(), ComponentRewriter::outermost(), None);
    for payload in Parser::new(0).parse_all(bytes) {
        let payload = payload?;
        match &payload {
            Payload::ModuleSection { .. } => module = Some(ModuleRewriter::default()),
            Payload::ComponentSection { .. } => parents.push(std::mem::take(&mut current)),
            Payload::Version { encoding: Encoding::Module, .. } if module.is_none() => break,
            Payload::End(_) => {
                if let Some(module) = module.take() {
                    current.add_module(module);
                } else if let Some(parent) = parents.pop() {
                    let nested = std::mem::replace(&mut current, parent).finish(&validator)?;
                    current.add_component(&nested);
                } else {
                    return validated(current.finish(&validator)?.bytes, features);
                }
            }
            _ => {}
        }

        validator.payload(&payload)?;
        match (&payload, &mut module) {
            (Payload::ModuleSection { .. } | Payload::ComponentSection { .. } | Payload::End(_), _) => {}
            (_, Some(module)) => module.add(&payload, bytes, &validator)?,
            (_, None) => current.add(&payload, bytes, &validator)?,
        }
    }
    Err(InstrumentError::Unrestorable("the form of a module"))
}

/// Validates a component, except for the bodies of its functions, which the compiler checks.
fn validated(bytes: Vec<u8>, features: WasmFeatures) -> Result<Vec<u8>, InstrumentError> {
    let mut validator = Validator::new_with_features(features);
    for payload in Parser::new(0).parse_all(&bytes) {
        validator.payload(&payload?)?;
    }
    Ok(bytes)
}

/// Returns the types of the innermost module or component that is being validated.
fn types_of(validator: &Validator) -> Result<wasmparser::types::TypesRef<'_>, InstrumentError> {
    validator.types(0).ok_or(InstrumentError::Unrestorable("a section outside of it"))
}

/// Converts a number of items, which the validator limits.
fn count(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}
