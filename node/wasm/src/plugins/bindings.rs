//! Code generated from the worlds in `wit/`. Parent and child exchange its types.

/// Types of `bireme:admission`.
pub mod admission {
    pub use super::admission_world::bireme::admission::types::{Annotation, Effect, Field, Operation, Request, User};
}

/// Types of `bireme:cloud`.
pub mod cloud {
    pub use super::cloud_world::bireme::cloud::types::{Endpoint, Instance, LoadBalancer, Node, Pool, Port};
}

/// Types of `bireme:controller`.
pub mod controller {
    pub use super::controller_world::bireme::controller::types::{Change, Declaration, Outcome, OwnedObject};
}

/// Types of `bireme:scheduler`.
pub mod scheduler {
    pub use super::scheduler_world::bireme::scheduler::details::{NodeDetail, PodDetail};
    pub use super::scheduler_world::bireme::scheduler::types::{
        Column, Declaration, Function, NodeField, Nodes, PodField, Refusal, Value,
    };
}

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from wit/admission")]
pub(super) mod admission_world {
    wasmtime::component::bindgen!({
        path: "../../wit/admission",
        world: "bireme:admission/admission",
        imports: { default: trappable, "bireme:admission/cluster": async | trappable },
        exports: { default: async },
        with: { "bireme:admission/objects.object": crate::plugins::objects::KeptObject },
        additional_derives: [PartialEq, serde::Serialize, serde::Deserialize],
    });
}

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from wit/cloud")]
pub(super) mod cloud_world {
    wasmtime::component::bindgen!({
        path: "../../wit/cloud",
        world: "bireme:cloud/cloud",
        imports: { default: trappable, "bireme:cloud/http.send": async | trappable },
        exports: { default: async },
        additional_derives: [PartialEq, serde::Serialize, serde::Deserialize],
    });
}

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from wit/controller")]
pub(super) mod controller_world {
    wasmtime::component::bindgen!({
        path: "../../wit/controller",
        world: "bireme:controller/controller",
        imports: { default: trappable, "bireme:controller/http.send": async | trappable },
        exports: { default: async },
        with: { "bireme:controller/objects.object": crate::plugins::objects::KeptObject },
        additional_derives: [PartialEq, serde::Serialize, serde::Deserialize],
    });
}

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from wit/scheduler")]
pub(super) mod scheduler_world {
    wasmtime::component::bindgen!({
        path: "../../wit/scheduler",
        world: "bireme:scheduler/scheduler",
        imports: { default: trappable },
        exports: { default: async },
        additional_derives: [PartialEq, serde::Serialize, serde::Deserialize],
    });
}
