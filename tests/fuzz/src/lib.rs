//! Fuzz targets for all parsers of untrusted input.
//!
//! A target gets any bytes and ignores those that its parser refuses. For the others it checks properties, such as: text
//! survives a round trip, a patch changes nothing the second time, and quantities have a consistent order.
//!
//! `seeds/TARGET` has initial inputs, and inputs that once failed. `cargo xtask test -p fuzz` runs a few thousand variations
//! of them, always the same ones; `cargo xtask fuzz [TARGET] [SECONDS]` runs libFuzzer.
#![allow(clippy::expect_used, clippy::panic, clippy::unwrap_used, reason = "targets report failures by a panic")]

mod bodies;
mod continue_tokens;
mod dns_messages;
#[cfg(feature = "node")]
mod docker_requests;
mod dockerfiles;
mod env_files;
mod expressions;
mod extensions;
mod channel_frames;
#[cfg(feature = "node")]
mod frames;
mod images;
mod ingresses;
mod layers;
#[cfg(feature = "node")]
mod logs;
mod managed_fields;
mod manifests;
#[cfg(feature = "node")]
mod mysql_responses;
mod names;
mod patches;
mod pem;
#[cfg(feature = "node")]
mod policy_metadata;
mod quantities;
#[cfg(feature = "node")]
mod rewinding;
mod schemas;
mod selectors;
mod spin_applications;
#[cfg(feature = "node")]
mod store_messages;
mod stream_protocols;
mod variations;

#[cfg(feature = "node")]
pub use rewinding::{Coverage, compare_rewinding};
pub use variations::Variations;

/// A fuzz target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Name of the target and of its folder of seeds.
    pub name: &'static str,
    /// Panics if a property does not hold for the input.
    pub run: fn(&[u8]),
}

/// All targets.
pub const TARGETS: &[Target] = &[
    Target { name: "label-selector", run: selectors::labels },
    Target { name: "label-selector-object", run: selectors::labels_of_object },
    Target { name: "field-selector", run: selectors::fields },
    Target { name: "quantity", run: quantities::quantity },
    Target { name: "env-file", run: env_files::value },
    Target { name: "name", run: names::all },
    Target { name: "pem", run: pem::certificates },
    Target { name: "certificate", run: pem::certificate_info },
    Target { name: "json-patch", run: patches::json },
    Target { name: "merge-patch", run: patches::merge },
    Target { name: "strategic-patch", run: patches::strategic },
    Target { name: "managed-fields", run: managed_fields::fields },
    Target { name: "apply", run: managed_fields::apply },
    Target { name: "continue", run: continue_tokens::token },
    Target { name: "structural-schema", run: schemas::structural },
    Target { name: "definition", run: schemas::definition },
    Target { name: "expression", run: expressions::policy },
    Target { name: "evaluation", run: expressions::evaluation },
    Target { name: "device-selector", run: expressions::selector },
    Target { name: "json-path", run: expressions::path },
    Target { name: "body", run: bodies::text },
    Target { name: "manifest", run: manifests::file },
    Target { name: "protobuf", run: bodies::protobuf },
    Target { name: "object", run: bodies::object },
    Target { name: "mutation", run: extensions::mutation },
    Target { name: "plugin-effects", run: extensions::effects },
    Target { name: "plugin-object", run: extensions::new_object },
    Target { name: "conversion-review", run: extensions::conversion },
    Target { name: "image-reference", run: images::reference },
    Target { name: "image-manifest", run: images::manifest },
    Target { name: "layer", run: layers::layer },
    Target { name: "image-archive", run: images::archive },
    Target { name: "spin-manifest", run: spin_applications::manifest },
    Target { name: "spin-application", run: spin_applications::locked },
    Target { name: "wagi-output", run: spin_applications::wagi_output },
    Target { name: "spdy", run: stream_protocols::spdy },
    Target { name: "channel", run: stream_protocols::channels },
    Target { name: "dns-message", run: dns_messages::message },
    Target { name: "dns-configuration", run: dns_messages::configuration },
    Target { name: "dns-custom", run: dns_messages::custom },
    Target { name: "dns-report", run: dns_messages::report },
    Target { name: "channel-frames", run: channel_frames::all },
    Target { name: "ingress-annotations", run: ingresses::annotations },
    Target { name: "filter-settings", run: ingresses::filter_settings },
    #[cfg(feature = "node")]
    Target { name: "request-target", run: ingresses::request_target },
    #[cfg(feature = "node")]
    Target { name: "forwarded-for", run: ingresses::forwarded_for },
    #[cfg(feature = "node")]
    Target { name: "proxy-header", run: ingresses::proxy_header },
    #[cfg(feature = "node")]
    Target { name: "frame", run: frames::all },
    #[cfg(feature = "node")]
    Target { name: "daemon-frame", run: frames::daemon },
    #[cfg(feature = "node")]
    Target { name: "inspector-message", run: frames::inspector },
    #[cfg(feature = "node")]
    Target { name: "store-message", run: store_messages::all },
    #[cfg(feature = "node")]
    Target { name: "sql-script", run: store_messages::script },
    #[cfg(feature = "node")]
    Target { name: "mysql", run: mysql_responses::session },
    #[cfg(feature = "node")]
    Target { name: "log-entries", run: logs::entries },
    #[cfg(feature = "node")]
    Target { name: "log-output", run: logs::output },
    #[cfg(feature = "node")]
    Target { name: "docker-body", run: docker_requests::body },
    #[cfg(feature = "node")]
    Target { name: "docker-parameter", run: docker_requests::parameter },
    #[cfg(feature = "node")]
    Target { name: "policy-metadata", run: policy_metadata::manifest },
    #[cfg(feature = "node")]
    Target { name: "rewinding", run: rewinding::generated },
    Target { name: "copied-archive", run: layers::copied_archive },
    Target { name: "dockerfile", run: dockerfiles::plan },
    Target { name: "dockerignore", run: dockerfiles::patterns },
];

/// Splits the input after its first line; `None` if it is not UTF-8 or has only one line.
fn split_first_line(data: &[u8]) -> Option<(&str, &str)> {
    std::str::from_utf8(data).ok()?.split_once('\n')
}
