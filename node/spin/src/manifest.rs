//! `spin.toml`, in versions 1 and 2.

mod dependencies;
mod files;
mod version1;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};
use std_ext::CollectBTree;

use crate::locked::{
    COMPONENT_REQUIREMENTS, ComponentMetadata, LockedComponent, LockedTrigger, LockedVariable, SERVICE_CHAINING,
};
use crate::outbound::{chained_component, from_http_hosts};
use crate::{Error, LockedApp, Result};
pub(crate) use files::FileSearch;
pub use files::Locator;

/// Name of the manifest in an application's directory.
pub const FILE_NAME: &str = "spin.toml";

/// A manifest in version 2. After [`Manifest::parse`], all triggers have an ID and name their components.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    #[serde(rename = "spin_manifest_version")]
    _version: IgnoredAny,
    application: Details,
    #[serde(default)]
    variables: BTreeMap<String, Variable>,
    #[serde(rename = "trigger")]
    triggers: BTreeMap<String, Vec<Trigger>>,
    /// Components by ID.
    #[serde(default, rename = "component")]
    pub components: BTreeMap<String, ManifestComponent>,
}

#[derive(Clone, Debug, Deserialize)]
struct Details {
    name: String,
    #[serde(default)]
    version: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    authors: Vec<String>,
    /// Settings that all triggers of a type share.
    #[serde(default)]
    trigger: BTreeMap<String, Map<String, Value>>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Variable {
    #[serde(default)]
    required: bool,
    default: Option<String>,
    #[serde(default)]
    secret: bool,
    #[serde(rename = "description")]
    _description: Option<IgnoredAny>,
}

#[derive(Clone, Debug, Deserialize)]
struct Trigger {
    #[serde(default)]
    id: String,
    #[serde(flatten)]
    config: Map<String, Value>,
}

/// A component of a manifest.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ManifestComponent {
    /// Location of its binary.
    pub source: Source,
    /// Its build command.
    pub build: Option<Build>,
    #[serde(default)]
    variables: BTreeMap<String, String>,
    #[serde(default)]
    environment: BTreeMap<String, String>,
    #[serde(default)]
    files: Vec<files::FileMount>,
    #[serde(default)]
    exclude_files: Vec<String>,
    #[serde(default)]
    allowed_http_hosts: Vec<String>,
    #[serde(default)]
    allowed_outbound_hosts: Vec<String>,
    #[serde(default)]
    key_value_stores: Vec<String>,
    #[serde(default)]
    sqlite_databases: Vec<String>,
    #[serde(default)]
    ai_models: Vec<String>,
    #[serde(default)]
    dependencies: BTreeMap<String, Value>,
    #[serde(default)]
    dependencies_inherit_configuration: bool,
    /// The middleware of its trigger.
    #[serde(skip)]
    middleware: Vec<Value>,
    #[serde(rename = "description")]
    _description: Option<IgnoredAny>,
    #[serde(rename = "targets")]
    _targets: Option<IgnoredAny>,
    #[serde(rename = "tool")]
    _tool: Option<IgnoredAny>,
    #[serde(rename = "profile")]
    _profile: Option<IgnoredAny>,
}

/// Location of a binary.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged, expecting = "a path, a table with url and digest, or a table with package and version")]
pub enum Source {
    /// A path, relative to the manifest.
    Path(String),
    /// A download.
    Url {
        /// Its URL.
        url: String,
        /// Its digest, `sha256:HEX`.
        digest: String,
    },
    /// A package of a Wasm registry.
    Package {
        /// Its name.
        package: String,
    },
}

/// The commands that build a component.
#[derive(Clone, Debug, Deserialize)]
pub struct Build {
    command: Commands,
    /// Their working directory, relative to the manifest.
    #[serde(default)]
    pub workdir: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged, expecting = "a command or a list of commands")]
enum Commands {
    One(String),
    Several(Vec<String>),
}

impl Build {
    /// Returns the shell commands, in order.
    #[must_use]
    pub fn commands(&self) -> &[String] {
        match &self.command {
            Commands::One(command) => std::slice::from_ref(command),
            Commands::Several(commands) => commands,
        }
    }
}

impl Manifest {
    /// Parses a manifest.
    ///
    /// # Errors
    /// It is invalid, or needs something that is not supported.
    pub fn parse(text: &str) -> Result<Self> {
        let document: Map<String, Value> = toml::from_str(text).map_err(|error| Error::syntax(text, error))?;
        let mut manifest: Self = match document.get("spin_manifest_version").or_else(|| document.get("spin_version")) {
            Some(version) if *version == 2 && !document.contains_key("trigger") => {
                let message = "the application has no trigger: add a [[trigger.http]] or a [[trigger.redis]]";
                return Err(Error::Invalid(message.to_owned()));
            }
            Some(version) if *version == 2 => toml::from_str(text).map_err(|error| Error::syntax(text, error))?,
            Some(version) if version == "1" => version1::convert(document)?,
            Some(version) if version == "2" || *version == 1 => {
                let remedy = "write 2 without quotes, or \"1\" with quotes";
                return Err(Error::Invalid(format!("spin_manifest_version {version} has the wrong type: {remedy}")));
            }
            Some(version) => {
                return Err(Error::unsupported(format!("spin_manifest_version {version}"), "use version 2"));
            }
            None => return Err(Error::Invalid("the manifest has no spin_manifest_version".to_owned())),
        };

        let mut variables = manifest.variables.iter();
        if let Some((name, _)) = variables.find(|(_, variable)| variable.required == variable.default.is_some()) {
            return Err(Error::Invalid(format!("the variable {name:?} must either be required or have a default")));
        }
        manifest.normalize_triggers()?;
        manifest.move_middleware()?;
        Ok(manifest)
    }

    /// Gives each trigger an ID, and moves inline components to the others.
    fn normalize_triggers(&mut self) -> Result<()> {
        for (trigger_type, triggers) in &mut self.triggers {
            for (index, trigger) in triggers.iter_mut().enumerate() {
                if trigger.id.is_empty() {
                    trigger.id = format!("{trigger_type}-trigger{}", index + 1);
                }

                let Some(inline) = trigger.config.get_mut("component").filter(|it| it.is_object()) else { continue };
                let id = format!("{}-component", trigger.id);
                let component = serde_json::from_value(std::mem::replace(inline, json!(id)));
                let component = component.map_err(Error::json(format!("the component of trigger {:?}", trigger.id)))?;
                if self.components.insert(id.clone(), component).is_some() {
                    return Err(Error::Invalid(format!("two components have the ID {id:?}")));
                }
            }
        }
        Ok(())
    }

    /// Returns the locked application without sources and files. Its components are in the order of `components`.
    #[must_use]
    pub fn lock(&self) -> LockedApp {
        let components: Vec<_> = self.components.iter().map(|(id, component)| component.lock(id)).collect();
        let has_requirements = components.iter().any(|component| !component.host_requirements.is_empty());
        let variables = self.variables.iter().map(|(name, variable)| {
            (name.clone(), LockedVariable { default: variable.default.clone(), secret: variable.secret })
        });
        let triggers = self.triggers.iter().flat_map(|(trigger_type, triggers)| {
            triggers.iter().map(|trigger| LockedTrigger {
                id: trigger.id.clone(),
                trigger_type: trigger_type.clone(),
                trigger_config: Value::Object(trigger.config.clone()),
                trigger_dependencies: Map::new(),
            })
        });

        LockedApp {
            spin_lock_version: has_requirements.into(),
            must_understand: has_requirements.then(|| COMPONENT_REQUIREMENTS.to_owned()).into_iter().collect(),
            metadata: self.metadata(),
            host_requirements: Map::new(),
            variables: variables.collect_btree(),
            triggers: triggers.collect(),
            components,
        }
    }

    fn metadata(&self) -> Map<String, Value> {
        let Details { name, version, description, authors, trigger } = &self.application;
        let texts = [("name", name), ("version", version), ("description", description)];
        let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
        let mut metadata: Map<_, _> = texts.map(|(key, text)| (key.to_owned(), json!(text))).collect_btree();
        metadata.insert("authors".to_owned(), json!(authors));
        metadata.insert("triggers".to_owned(), json!(trigger));

        // Older versions of Spin read the settings of the only trigger type from here.
        if let [only] = self.triggers.keys().collect::<Vec<_>>()[..] {
            let mut settings = trigger.get(only).cloned().unwrap_or_default();
            settings.insert("type".to_owned(), json!(only));
            metadata.insert("trigger".to_owned(), settings.into());
        }
        metadata
    }
}

impl ManifestComponent {
    fn lock(&self, id: &str) -> LockedComponent {
        let http_hosts = from_http_hosts(&self.allowed_http_hosts);
        let hosts: Vec<String> = self.allowed_outbound_hosts.iter().cloned().chain(http_hosts).collect();
        let is_chaining = hosts.iter().any(|host| chained_component(host).is_some());
        let requirement = is_chaining.then(|| (SERVICE_CHAINING.to_owned(), json!("required")));

        LockedComponent {
            id: id.to_owned(),
            metadata: ComponentMetadata {
                allowed_outbound_hosts: hosts,
                allowed_http_hosts: Vec::new(),
                key_value_stores: self.key_value_stores.clone(),
                databases: self.sqlite_databases.clone(),
                ai_models: self.ai_models.clone(),
            },
            env: self.environment.clone(),
            config: self.variables.clone(),
            host_requirements: requirement.into_iter().collect_btree(),
            ..LockedComponent::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Application, HttpTarget};

    const HEADER: &str = "spin_manifest_version = 2\napplication.name = 'shop'\n";

    fn application(text: &str) -> Result<Application> {
        Application::new(&Manifest::parse(text)?.lock())
    }

    #[test]
    fn both_versions_describe_the_same_application() {
        let version1 = r#"
            spin_manifest_version = "1"
            name = "shop"
            trigger = { type = "http", base = "/" }
            variables.token = { required = true }
            [[component]]
            id = "api"
            source = "api.wasm"
            allowed_http_hosts = ["example.org"]
            config.token = "{{ token }}"
            trigger.route = "/api/..."
        "#;
        let version2 = r#"
            variables.token = { required = true }
            trigger.http = [{ route = "/api/...", component = "api" }]
            [component.api]
            source = "api.wasm"
            allowed_outbound_hosts = ["redis://*:*", "mysql://*:*", "postgres://*:*", "http://example.org", "https://example.org"]
            variables.token = "{{ token }}"
        "#;
        assert_eq!(application(version1).unwrap(), application(&format!("{HEADER}{version2}")).unwrap());
    }

    #[test]
    fn triggers_have_inline_components_static_responses_and_shared_settings() {
        let text = r#"
            application.trigger.redis.address = "redis://cache"
            trigger.redis = [{ channel = "orders", component = { source = "a.wasm", sqlite_databases = ["default"] } }]
            trigger.http = [{ route = "/old", static_response = { status_code = 410 } }]
        "#;
        let application = application(&format!("{HEADER}{text}")).unwrap();
        let redis = &application.redis[0];
        assert_eq!((redis.component.as_str(), redis.address.as_str()), ("redis-trigger1-component", "redis://cache"));
        assert!(matches!(&application.http[0].target, HttpTarget::Static(it) if it.status_code == Some(410)));
        assert!(application.uses_stores());
    }

    #[test]
    fn a_build_section_can_be_a_list_with_its_command() {
        let text = format!("{HEADER}trigger = {{}}\ncomponent.a = {{ source = 'a.wasm', build = ['make'] }}");
        let manifest = Manifest::parse(&text).unwrap();
        assert_eq!(manifest.components["a"].build.as_ref().unwrap().commands(), ["make"]);
    }

    #[test]
    fn an_application_without_triggers_is_told_to_add_one() {
        let error = Manifest::parse(HEADER).unwrap_err().to_string();
        assert!(error.contains("no trigger") && error.contains("[[trigger.http]]"), "{error}");
    }

    #[test]
    fn an_error_does_not_quote_a_long_line() {
        let long = "x".repeat(10_000);
        for line in [
            format!("a = '{long}"),
            format!("a = ['{long}',\n"),
            format!("{long} = 1"),
            format!("variables = '{long}'"),
        ] {
            let error = std_ext::error_chain(&Manifest::parse(&format!("{HEADER}trigger = {{}}\n{line}")).unwrap_err());
            assert!(error.contains("is invalid at line") && error.len() < 400, "{error}");
        }
    }
}
