//! Code generated from the worlds in `wit/`.

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from wit/admission")]
pub(super) mod admission_world {
    wasmtime::component::bindgen!({
        path: "../../wit/admission",
        world: "bireme:admission/admission",
        imports: { default: trappable, "bireme:admission/cluster": async | trappable },
        exports: { default: async },
        with: { "bireme:admission/objects.object": crate::plugins::objects::KeptObject },
    });
}

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from wit/cloud")]
pub(super) mod cloud_world {
    wasmtime::component::bindgen!({
        path: "../../wit/cloud",
        world: "bireme:cloud/cloud",
        imports: { default: trappable, "bireme:cloud/http.send": async | trappable },
        exports: { default: async },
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
    });
}

#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic, reason = "generated from wit/scheduler")]
pub(super) mod scheduler_world {
    wasmtime::component::bindgen!({
        path: "../../wit/scheduler",
        world: "bireme:scheduler/scheduler",
        imports: { default: trappable },
        exports: { default: async },
    });
}
