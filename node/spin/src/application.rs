//! A validated application, without its files.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std_ext::CollectBTree;

use crate::locked::{LockedComponent, LockedTrigger};
use crate::outbound::from_http_hosts;
use crate::wagi::Arguments;
use crate::{CronSchedule, CronTrigger, Error, LockedApp, Result, Router, Variables};

/// Maximum number of components: the compiled code of all of them is passed to the worker in one message.
pub const MAX_COMPONENTS: usize = 128;

/// Maximum size of an [`Application`] as JSON, in bytes. It is part of the record of each container.
const MAX_SIZE: usize = 1 << 20;

/// An application as a worker runs it. Nodes store it, so its fields are a format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Application {
    /// Name.
    pub name: String,
    /// Version, if it has one.
    pub version: Option<String>,
    /// The `/runtime-config.toml` of an image that has the application as files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runtime_config: Option<String>,
    /// Variables with their defaults. One without a default is required.
    pub variables: BTreeMap<String, Option<String>>,
    /// Components.
    pub components: Vec<Component>,
    /// HTTP triggers.
    pub http: Vec<HttpTrigger>,
    /// Redis triggers.
    pub redis: Vec<RedisTrigger>,
    /// Cron triggers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cron: Vec<CronTrigger>,
    /// IDs of the components with a command trigger. As in Spin, only the first one runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<String>,
}

/// A component with its grants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Component {
    /// ID, which is valid as a file name and in a hostname.
    pub id: String,
    /// Digest of its binary.
    pub source: String,
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// Templates of the variables that the guest can read.
    pub config: BTreeMap<String, String>,
    /// Templates of its [`crate::OutboundHosts`].
    pub outbound_hosts: Vec<String>,
    /// Labels of key-value stores.
    pub key_value_stores: Vec<String>,
    /// Labels of SQLite databases.
    pub databases: Vec<String>,
    /// Names of language and embedding models.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ai_models: Vec<String>,
    /// Whether [`crate::write_files`] creates a directory for it.
    pub has_files: bool,
}

/// An HTTP trigger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpTrigger {
    /// Route; `None` if only other components can call it.
    pub route: Option<String>,
    /// The source of the response.
    pub target: HttpTarget,
    /// Set if the component is a command for the WAGI executor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wagi: Option<Arguments>,
}

/// The source of a trigger's responses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HttpTarget {
    /// The component with this ID.
    Component(String),
    /// The host.
    Static(StaticResponse),
}

/// A response that needs no component.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StaticResponse {
    /// Status; 200 by default.
    pub status_code: Option<u16>,
    /// Headers.
    pub headers: BTreeMap<String, String>,
    /// Body.
    pub body: Option<String>,
}

/// A subscription to a Redis channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedisTrigger {
    /// ID of the component that receives the messages.
    pub component: String,
    /// Template of the server's URL.
    pub address: String,
    /// Template of the channel's name.
    pub channel: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HttpTriggerConfig {
    component: Option<String>,
    static_response: Option<StaticResponse>,
    route: Value,
    executor: Option<Executor>,
}

#[derive(Deserialize)]
struct Executor {
    r#type: String,
    #[serde(default)]
    argv: Arguments,
    entrypoint: Option<String>,
}

impl Executor {
    fn wagi_arguments(self, trigger: &str) -> Result<Option<Arguments>> {
        let unsupported =
            |feature: String, remedy| Err(Error::unsupported(format!("{feature} of the trigger {trigger:?}"), remedy));
        match (self.r#type.as_str(), self.entrypoint.as_deref()) {
            ("http" | "spin", _) => Ok(None),
            ("wagi", None | Some("_start")) => Ok(Some(self.argv)),
            ("wagi", Some(name)) => unsupported(format!("the entrypoint {name:?}"), "call that function from `main`"),
            (other, _) => unsupported(format!("the executor {other:?}"), "use `http` or `wagi`"),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RedisTriggerConfig {
    component: String,
    channel: String,
    address: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CommandTriggerConfig {
    component: String,
}

impl Application {
    /// Validates a locked application.
    ///
    /// # Errors
    /// It is invalid, or needs something that is not supported.
    pub fn new(locked: &LockedApp) -> Result<Self> {
        locked.check_composed()?;

        let text = |key: &str| locked.metadata.get(key).and_then(Value::as_str).filter(|text| !text.is_empty());
        let variables = locked.variables.iter().map(|(name, variable)| (name.clone(), variable.default.clone()));
        let mut application = Self {
            name: text("name").unwrap_or_default().to_owned(),
            version: text("version").map(str::to_owned),
            runtime_config: None,
            variables: variables.collect_btree(),
            components: locked.components.iter().map(Component::new).collect(),
            http: Vec::new(),
            redis: Vec::new(),
            cron: Vec::new(),
            commands: Vec::new(),
        };

        if let Some(base) = trigger_setting(locked, "http", "base").filter(|base| *base != "/") {
            return Err(Error::unsupported(format!("the HTTP base {base:?}"), "add it to each route instead"));
        }
        for trigger in &locked.triggers {
            match trigger.trigger_type.as_str() {
                "http" => application.http.push(HttpTrigger::new(trigger)?),
                "redis" => application.redis.push(RedisTrigger::new(trigger, locked)?),
                "cron" => application.cron.push(trigger_config(trigger)?),
                "command" => application.commands.push(trigger_config::<CommandTriggerConfig>(trigger)?.component),
                other => {
                    let feature = format!("the trigger type {other:?}");
                    return Err(Error::unsupported(
                        feature,
                        "Bireme has the triggers `http`, `redis`, `cron` and `command`",
                    ));
                }
            }
        }

        application.validate()?;
        Ok(application)
    }

    fn validate(&self) -> Result<()> {
        let invalid = |message: String| Err(Error::Invalid(message));
        if !self.is_server() && self.commands.is_empty() {
            return invalid("the application has no trigger".to_owned());
        }
        self.check_components()?;
        if serde_json::to_vec(self).map_err(Error::json("the application"))?.len() > MAX_SIZE {
            return invalid(format!("the application's routes and settings have more than {MAX_SIZE} bytes"));
        }

        let mut ids = BTreeSet::new();
        if let Some(component) = self.components.iter().find(|component| !ids.insert(component.id.as_str())) {
            return invalid(format!("two components have the ID {:?}", component.id));
        }
        let of_redis = self.redis.iter().map(|trigger| trigger.component.as_str());
        let others = self.cron.iter().map(|trigger| &trigger.component).chain(&self.commands).map(String::as_str);
        if let Some(id) = self
            .http
            .iter()
            .filter_map(HttpTrigger::component)
            .chain(of_redis)
            .chain(others)
            .find(|id| !ids.contains(id))
        {
            return invalid(format!("a trigger names the component {id:?}, which does not exist"));
        }

        // Any values show whether the templates are valid.
        let variables = Variables::resolve(&self.variables, |_| Some(String::new()))?;
        let of_components = self.components.iter().flat_map(|it| it.config.values().chain(&it.outbound_hosts));
        let of_triggers = self.redis.iter().flat_map(|trigger| [&trigger.address, &trigger.channel]);
        of_components.chain(of_triggers).try_for_each(|template| variables.expand(template).map(drop))?;
        self.cron.iter().try_for_each(|trigger| CronSchedule::parse(&trigger.cron_expression).map(drop))?;
        Router::new(&self.http).map(drop)
    }

    /// Checks what a node relies on in an application that another process has validated: the number of components, and
    /// that their IDs are file names.
    ///
    /// # Errors
    /// One of these is not the case.
    pub fn check_components(&self) -> Result<()> {
        if self.components.is_empty() {
            return Err(Error::unsupported("an application without components".to_owned(), "add a component"));
        }
        if self.components.len() > MAX_COMPONENTS {
            return Err(Error::too_many_components());
        }

        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        match self
            .components
            .iter()
            .map(|component| &component.id)
            .find(|id| id.is_empty() || !id.bytes().all(is_valid))
        {
            Some(id) => {
                Err(Error::Invalid(format!("the component ID {id:?} is invalid: use letters, digits and hyphens")))
            }
            None => Ok(()),
        }
    }

    /// Returns the distinct digests of the components' binaries, sorted.
    #[must_use]
    pub fn sources(&self) -> Vec<&str> {
        let sources: BTreeSet<&str> = self.components.iter().map(|component| component.source.as_str()).collect_btree();
        sources.into_iter().collect()
    }

    /// Whether it has a trigger that waits for events, which all but command triggers do.
    #[must_use]
    pub fn is_server(&self) -> bool {
        !(self.http.is_empty() && self.redis.is_empty() && self.cron.is_empty())
    }

    /// Whether a component has an HTTP trigger.
    #[must_use]
    pub fn serves_http(&self, component: &str) -> bool {
        self.http.iter().any(|trigger| trigger.component() == Some(component))
    }

    /// Whether a component is granted a key-value store or a database, or a cron trigger needs the default store.
    #[must_use]
    pub fn uses_stores(&self) -> bool {
        !self.cron.is_empty()
            || self.components.iter().any(|it| !it.key_value_stores.is_empty() || !it.databases.is_empty())
    }

    /// Removes all components but these, with their triggers.
    ///
    /// # Errors
    /// One of them does not exist, or is granted requests to a component that is removed.
    pub fn retain(&mut self, ids: &[&str]) -> Result<()> {
        if let Some(id) = ids.iter().find(|id| !self.components.iter().any(|component| component.id == **id)) {
            return Err(Error::Invalid(format!("the component {id:?} cannot be retained, because it does not exist")));
        }

        self.components.retain(|component| ids.contains(&component.id.as_str()));
        self.http.retain(|trigger| trigger.component().is_none_or(|id| ids.contains(&id)));
        self.commands.retain(|id| ids.contains(&id.as_str()));
        self.cron.retain(|trigger| ids.contains(&trigger.component.as_str()));
        self.redis.retain(|trigger| ids.contains(&trigger.component.as_str()));

        for component in &self.components {
            let mut called =
                component.outbound_hosts.iter().filter_map(|host| crate::outbound::chained_component(host));
            if let Some(id) = called.find(|id| *id != "*" && !ids.contains(id)) {
                let caller = &component.id;
                return Err(Error::Invalid(format!("the component {caller:?} calls {id:?}, which is not retained")));
            }
        }
        Ok(())
    }
}

fn trigger_config<'a, T: Deserialize<'a>>(trigger: &'a LockedTrigger) -> Result<T> {
    T::deserialize(&trigger.trigger_config).map_err(Error::json(format!("the trigger {:?}", trigger.id)))
}

/// Returns a setting that all triggers of a type share. Spin 1 wrote it in another place.
fn trigger_setting<'a>(locked: &'a LockedApp, trigger_type: &str, key: &str) -> Option<&'a str> {
    let by_type = locked.metadata.get("triggers").and_then(|triggers| triggers.get(trigger_type));
    let only = locked.metadata.get("trigger").filter(|trigger| trigger["type"] == trigger_type);
    by_type.or(only)?.get(key)?.as_str()
}

impl Component {
    fn new(locked: &LockedComponent) -> Self {
        let grants = &locked.metadata;
        let http_hosts = from_http_hosts(&grants.allowed_http_hosts);
        Self {
            id: locked.id.clone(),
            source: locked.source.digest.clone(),
            env: locked.env.clone(),
            config: locked.config.clone(),
            outbound_hosts: grants.allowed_outbound_hosts.iter().cloned().chain(http_hosts).collect(),
            key_value_stores: grants.key_value_stores.clone(),
            databases: grants.databases.clone(),
            ai_models: grants.ai_models.clone(),
            has_files: !locked.files.is_empty(),
        }
    }
}

impl HttpTrigger {
    fn new(trigger: &LockedTrigger) -> Result<Self> {
        let id = &trigger.id;
        let invalid = |expected: &str| Error::Invalid(format!("the trigger {id:?} must have {expected}"));
        let config = HttpTriggerConfig::deserialize(&trigger.trigger_config);
        let config = config.map_err(Error::json(format!("the trigger {id:?}")))?;
        let wagi = config.executor.map(|executor| executor.wagi_arguments(id)).transpose()?.flatten();

        let route = match config.route {
            Value::String(route) => Some(route),
            other if other["private"] == true => None,
            _ => return Err(invalid("a path or `{ private = true }` as its route")),
        };
        let target = match (config.component, config.static_response) {
            (Some(component), None) => HttpTarget::Component(component),
            (None, Some(response)) => HttpTarget::Static(response),
            _ => return Err(invalid("either a component or a static_response")),
        };
        Ok(Self { route, target, wagi })
    }

    /// Returns the ID of its component.
    #[must_use]
    pub fn component(&self) -> Option<&str> {
        match &self.target {
            HttpTarget::Component(id) => Some(id),
            HttpTarget::Static(_) => None,
        }
    }
}

impl RedisTrigger {
    fn new(trigger: &LockedTrigger, locked: &LockedApp) -> Result<Self> {
        let id = &trigger.id;
        let RedisTriggerConfig { component, channel, address } = trigger_config(trigger)?;

        let address = address.or_else(|| trigger_setting(locked, "redis", "address").map(str::to_owned));
        let address = address.ok_or_else(|| Error::Invalid(format!("the Redis trigger {id:?} has no address")))?;
        Ok(Self { component, address, channel })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(change: impl FnOnce(&mut Value)) -> Result<Application> {
        let component =
            |id: &str| json!({"id": id, "source": {"content_type": "application/wasm", "digest": "sha256:0"}});
        let trigger =
            |id: &str| json!({"id": id, "trigger_type": "http", "trigger_config": {"component": id, "route": id}});
        let mut app = json!({
            "spin_lock_version": 1,
            "triggers": [trigger("a"), trigger("b")],
            "components": [component("a"), component("b")],
        });
        change(&mut app);
        Application::new(&LockedApp::parse(app.to_string().as_bytes())?)
    }

    #[track_caller]
    fn check_refused(expected: &str, change: impl FnOnce(&mut Value)) {
        let error = read(change).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn unsupported_features_are_refused_by_name() {
        check_refused("spin_lock_version 2", |app| app["spin_lock_version"] = json!(2));
        check_refused("\"magic\"", |app| app["must_understand"] = json!(["host_requirements", "magic"]));
        check_refused("\"gpu\"", |app| app["components"][0]["host_requirements"] = json!({"gpu": "required"}));
        check_refused("\"mqtt\"", |app| app["triggers"][0]["trigger_type"] = json!("mqtt"));
        check_refused("\"cgi\"", |app| app["triggers"][0]["trigger_config"]["executor"] = json!({"type": "cgi"}));
        check_refused("\"a:b\"", |app| app["components"][0]["dependencies"] = json!({"a:b": {}}));
        check_refused("\"/v1\"", |app| app["metadata"] = json!({"trigger": {"type": "http", "base": "/v1"}}));
        read(|app| app["host_requirements"] = json!({"gpu": "optional", "local_service_chaining": "required"}))
            .unwrap();
    }

    #[test]
    fn contradictions_are_refused() {
        check_refused("is invalid", |app| app["components"][0]["id"] = json!("../a"));
        check_refused("two components", |app| app["components"][0]["id"] = json!("b"));
        check_refused("does not exist", |app| app["components"][0]["id"] = json!("c"));
        check_refused("\"token\"", |app| app["components"][0]["config"] = json!({"key": "{{ token }}"}));
        check_refused("no trigger", |app| app["triggers"] = json!([]));
    }

    #[test]
    fn retained_components_keep_their_triggers_and_need_those_that_they_call() {
        let grants = json!({"allowed_outbound_hosts": ["http://b.spin.internal"]});
        let application = read(|app| app["components"][0]["metadata"] = grants).unwrap();
        assert!(application.clone().retain(&["a"]).unwrap_err().to_string().contains("calls \"b\""));
        assert!(application.clone().retain(&["c"]).is_err());

        let mut retained = application;
        retained.retain(&["b"]).unwrap();
        assert_eq!((retained.components.len(), retained.serves_http("a"), retained.serves_http("b")), (1, false, true));
    }
}
