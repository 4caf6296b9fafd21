//! The part of a container's configuration that an image can have too, and the configuration of an exec.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use std_ext::CollectBTree;

use super::{Empty, Labels, is_default};

/// `Config` of a container or an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Config {
    pub hostname: String,
    pub domainname: String,
    pub user: String,
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub exposed_ports: BTreeMap<String, Empty>,
    pub tty: bool,
    pub open_stdin: bool,
    pub stdin_once: bool,
    pub env: Vec<String>,
    pub cmd: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Healthcheck>,
    pub image: String,
    pub volumes: BTreeMap<String, Empty>,
    pub working_dir: String,
    pub entrypoint: Option<Vec<String>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub network_disabled: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mac_address: String,
    pub on_build: Vec<String>,
    pub labels: Labels,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stop_signal: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_timeout: Option<i64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shell: Vec<String>,
}

/// A health check. Durations are nanoseconds, and zero stands for the image's value or the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Healthcheck {
    #[serde(skip_serializing_if = "is_default")]
    pub test: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub interval: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub timeout: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub start_period: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub start_interval: u64,
    #[serde(skip_serializing_if = "is_default")]
    pub retries: u64,
}

/// A request to create an exec, or to start one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExecConfig {
    pub user: String,
    pub privileged: bool,
    pub tty: bool,
    /// Lines and columns.
    pub console_size: [u16; 2],
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    pub detach: bool,
    pub detach_keys: String,
    pub env: Vec<String>,
    pub working_dir: String,
    pub cmd: Vec<String>,
}

impl Config {
    /// Fills what the client has left out with the values of the image.
    pub fn inherit(&mut self, image: Self) {
        for (own, inherited) in [
            (&mut self.user, image.user),
            (&mut self.working_dir, image.working_dir),
            (&mut self.stop_signal, image.stop_signal),
        ] {
            if own.is_empty() {
                *own = inherited;
            }
        }

        let name = |variable: &String| variable.split('=').next().unwrap_or_default().to_owned();
        let own: std::collections::BTreeSet<String> = self.env.iter().map(name).collect_btree();
        self.env.extend(image.env.into_iter().filter(|variable| !own.contains(&name(variable))));
        self.exposed_ports.extend(image.exposed_ports);
        self.volumes.extend(image.volumes);
        self.labels = image.labels.into_iter().chain(std::mem::take(&mut self.labels)).collect_btree();
        if self.shell.is_empty() {
            self.shell = image.shell;
        }

        // Another entrypoint, even the empty word that removes the image's, has no use for the image's arguments.
        if self.entrypoint.as_ref().is_none_or(Vec::is_empty) {
            self.cmd = self.cmd.take().filter(|cmd| !cmd.is_empty()).or(image.cmd);
            self.entrypoint = self.entrypoint.take().or(image.entrypoint);
        }
        if let Some(entrypoint) = self.entrypoint.as_mut().filter(|entrypoint| **entrypoint == [""]) {
            entrypoint.clear();
        }

        self.healthcheck = match (self.healthcheck.take(), image.healthcheck) {
            (Some(own), Some(inherited)) => Some(own.or(inherited)),
            (own, inherited) => own.or(inherited),
        };
    }

    /// Returns the program and its arguments.
    #[must_use]
    pub fn command(&self) -> Vec<String> {
        self.entrypoint.iter().chain(&self.cmd).flatten().cloned().collect()
    }
}

impl Healthcheck {
    /// Fills the values that are zero with those of another check.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        let or = |own: u64, other: u64| if own == 0 { other } else { own };
        Self {
            test: if self.test.is_empty() { other.test } else { self.test },
            interval: or(self.interval, other.interval),
            timeout: or(self.timeout, other.timeout),
            start_period: or(self.start_period, other.start_period),
            start_interval: or(self.start_interval, other.start_interval),
            retries: or(self.retries, other.retries),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::model::decode;

    fn merged(request: Value) -> Config {
        let image = json!({"Entrypoint": ["server"], "Cmd": ["--port=1"], "Env": ["A=image", "B=image"]});
        let mut config: Config = decode(request).unwrap();
        config.inherit(decode(image).unwrap());
        config
    }

    #[test]
    fn another_entrypoint_drops_the_arguments_of_the_image() {
        assert_eq!(merged(json!({})).command(), ["server", "--port=1"]);
        assert_eq!(merged(json!({"Cmd": ["-h"]})).command(), ["server", "-h"]);
        assert_eq!(merged(json!({"Entrypoint": ["sh"]})).command(), ["sh"]);
        assert_eq!(merged(json!({"Entrypoint": [""], "Cmd": ["ls"]})).command(), ["ls"]);
        assert_eq!(merged(json!({"Entrypoint": []})).command(), ["--port=1"]);
    }

    #[test]
    fn variables_of_the_request_win() {
        assert_eq!(merged(json!({"Env": ["A=own"]})).env, ["A=own", "B=image"]);
    }
}
