//! The config of an image, with the fields that BuildKit carries over from a base image.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use crate::plan::Platform;
use crate::variables::Variables;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const DEFAULT_SHELL: [&str; 2] = ["/bin/sh", "-c"];

type Object = Map<String, Value>;

/// An image config. Empty fields are absent from its document.
#[derive(Clone, Debug, Default)]
pub(super) struct Config {
    pub(super) platform: Platform,
    os_version: String,
    os_features: Vec<String>,
    pub(super) author: String,
    pub(super) user: String,
    pub(super) exposed_ports: BTreeSet<String>,
    pub(super) environment: Variables,
    pub(super) entrypoint: Vec<String>,
    pub(super) cmd: Vec<String>,
    pub(super) args_escaped: bool,
    pub(super) volumes: BTreeSet<String>,
    pub(super) working_directory: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) stop_signal: String,
    pub(super) healthcheck: Object,
    pub(super) triggers: Vec<String>,
    pub(super) shell: Vec<String>,
}

impl Config {
    /// Returns the config of `FROM scratch`.
    pub(super) fn scratch(platform: &Platform) -> Self {
        Self { working_directory: "/".to_owned(), ..Self::inherit(&Object::new(), platform) }
    }

    /// Reads the config of a base image, without its triggers. Fields of an unexpected type count as absent.
    pub(super) fn inherit(document: &Object, requested_platform: &Platform) -> Self {
        let root = Fields(Some(document));
        let config = root.object("config");

        let mut environment = Variables::default();
        for entry in config.strings("Env") {
            let (name, value) = entry.split_once('=').unwrap_or((&entry, ""));
            environment.set(name, value);
        }
        if environment.get("PATH").is_none() {
            environment.set("PATH", DEFAULT_PATH);
        }

        let platform = match (root.string("os"), root.string("architecture")) {
            (os, architecture) if os.is_empty() || architecture.is_empty() => requested_platform.clone(),
            (os, architecture) => Platform::normalized(&os, &architecture, &root.string("variant")),
        };
        let labels =
            config.object("Labels").entries().map(|(key, value)| (key.clone(), to_string(value))).collect_btree();
        let keys = |name| config.object(name).entries().map(|(key, _)| key.clone()).collect_btree();
        Self {
            platform,
            os_version: root.string("os.version"),
            os_features: root.strings("os.features"),
            author: root.string("author"),
            user: config.string("User"),
            exposed_ports: keys("ExposedPorts"),
            environment,
            entrypoint: config.strings("Entrypoint"),
            cmd: config.strings("Cmd"),
            args_escaped: config.get("ArgsEscaped") == Some(&Value::Bool(true)),
            volumes: keys("Volumes"),
            working_directory: config.string("WorkingDir"),
            labels,
            stop_signal: config.string("StopSignal"),
            healthcheck: without_empty_fields(config.get("Healthcheck").cloned().unwrap_or_default()),
            triggers: Vec::new(),
            shell: config.strings("Shell"),
        }
    }

    /// Returns the arguments that run a command in the shell form.
    pub(super) fn with_shell(&self, command: &str) -> Vec<String> {
        let mut argv =
            if self.shell.is_empty() { DEFAULT_SHELL.map(str::to_owned).to_vec() } else { self.shell.clone() };
        argv.push(command.to_owned());
        argv
    }

    /// Returns the OCI config document.
    pub(super) fn to_document(&self) -> Object {
        let set = |keys: &BTreeSet<String>| keys.iter().map(|key| (key.clone(), json!({}))).collect_btree::<Object>();
        let environment: Vec<_> =
            self.environment.pairs().iter().map(|(name, value)| format!("{name}={value}")).collect();
        let config = without_empty_fields(json!({
            "User": self.user,
            "ExposedPorts": set(&self.exposed_ports),
            "Env": environment,
            "Entrypoint": self.entrypoint,
            "Cmd": self.cmd,
            "Volumes": set(&self.volumes),
            "WorkingDir": self.working_directory,
            "Labels": self.labels,
            "StopSignal": self.stop_signal,
            "ArgsEscaped": self.args_escaped,
            "Healthcheck": self.healthcheck,
            "OnBuild": self.triggers,
            "Shell": self.shell,
        }));
        without_empty_fields(json!({
            "author": self.author,
            "architecture": self.platform.architecture,
            "os": self.platform.os,
            "os.version": self.os_version,
            "os.features": self.os_features,
            "variant": self.platform.variant,
            "config": config,
        }))
    }
}

/// Returns the `ONBUILD` triggers of an image.
pub(super) fn triggers(document: &Object) -> Vec<String> {
    Fields(Some(document)).object("config").strings("OnBuild")
}

/// Estimates the memory that a document takes, in bytes.
pub(super) fn size(document: &Object) -> usize {
    let mut size = 0;
    let mut pending: Vec<&Value> = document.values().collect();
    while let Some(value) = pending.pop() {
        size += size_of::<Value>();
        match value {
            Value::String(text) => size += text.len(),
            Value::Array(items) => pending.extend(items),
            Value::Object(fields) => {
                size += fields.keys().map(|key| size_of::<String>() + key.len()).sum::<usize>();
                pending.extend(fields.values());
            }
            _ => {}
        }
    }
    size
}

/// Returns the fields of an object that Go's `omitempty` keeps.
fn without_empty_fields(value: Value) -> Object {
    let Value::Object(mut fields) = value else { return Object::new() };
    fields.retain(|_, value| match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_u64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    });
    fields
}

fn to_string(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// A JSON object that may be absent.
#[derive(Clone, Copy)]
struct Fields<'a>(Option<&'a Object>);

impl<'a> Fields<'a> {
    fn entries(self) -> impl Iterator<Item = (&'a String, &'a Value)> {
        self.0.into_iter().flatten()
    }

    /// Looks up a field. Like Go's decoder, it accepts any case, and some tools rely on that.
    fn get(self, name: &str) -> Option<&'a Value> {
        self.0?
            .get(name)
            .or_else(|| self.entries().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value))
    }

    fn object(self, name: &str) -> Self {
        Self(self.get(name).and_then(Value::as_object))
    }

    fn string(self, name: &str) -> String {
        self.get(name).map(to_string).unwrap_or_default()
    }

    fn strings(self, name: &str) -> Vec<String> {
        let items = self.get(name).and_then(Value::as_array).into_iter().flatten();
        items.filter_map(Value::as_str).map(str::to_owned).collect()
    }
}
