//! Spin's variables. Their values are those of `wasi:config`.

use wasmtime::StoreContextMut;
use wasmtime::component::{Accessor, ComponentType, Linker, Lower};

use super::context::HostContext;
use super::{HostInterface, config};
use crate::ComponentState;

const VERSION_1: &str = "fermyon:spin/config";
const VERSION_2: &str = "fermyon:spin/variables@2.0.0";
const VERSION_3: &str = "spin:variables/variables@3.0.0";

pub(super) const SPIN_VARIABLES: HostInterface = HostInterface { names: &[VERSION_1, VERSION_2], link };

/// Version 3 is asynchronous.
pub(super) const SPIN_VARIABLES_3: HostInterface = HostInterface { names: &[VERSION_3], link: link_version_3 };

/// Error of versions 2 and 3.
#[derive(ComponentType, Lower)]
#[component(variant)]
#[allow(dead_code, reason = "the type must match the interface")]
enum Error {
    #[component(name = "invalid-name")]
    InvalidName(String),
    #[component(name = "undefined")]
    Undefined(String),
    #[component(name = "provider")]
    Provider(String),
    #[component(name = "other")]
    Other(String),
}

/// Error of version 1.
#[derive(ComponentType, Lower)]
#[component(variant)]
#[allow(dead_code, reason = "the type must match the interface")]
enum ConfigError {
    #[component(name = "provider")]
    Provider(String),
    #[component(name = "invalid-key")]
    InvalidKey(String),
    #[component(name = "invalid-schema")]
    InvalidSchema(String),
    #[component(name = "other")]
    Other(String),
}

fn link(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    type Store<'a> = StoreContextMut<'a, ComponentState>;

    linker.instance(VERSION_1)?.func_wrap("get-config", |store: Store<'_>, (name,): (String,)| {
        Ok((config::value(&store.data().host, &name).ok_or_else(|| ConfigError::Provider(undefined(&name))),))
    })?;
    linker
        .instance(VERSION_2)?
        .func_wrap("get", |store: Store<'_>, (name,): (String,)| Ok((get(&store.data().host, &name),)))
}

fn link_version_3(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    linker.instance(VERSION_3)?.func_wrap_concurrent("get", |store: &Accessor<ComponentState>, (name,): (String,)| {
        Box::pin(async move { Ok((store.with(|mut store| get(&store.data_mut().host, &name)),)) })
    })
}

fn get(host: &HostContext, name: &str) -> Result<String, Error> {
    let is_valid = name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '_'));
    config::value(host, name).ok_or_else(|| match is_valid {
        true => Error::Undefined(undefined(name)),
        false => Error::InvalidName(format!("{name:?} must consist of lower-case letters, digits and underscores")),
    })
}

fn undefined(name: &str) -> String {
    format!("no variable for {name:?}")
}
