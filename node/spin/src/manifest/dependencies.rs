//! The `dependencies` of components and triggers.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};
use std_ext::CollectBTree;

use super::{Manifest, ManifestComponent, Source, Trigger};
use crate::dependency::{MIDDLEWARE, middleware_name};
use crate::{Composition, Dependency, Error, Inheritance, MAX_COMPONENTS, Result};

/// The table of a dependency or a middleware.
#[derive(Default, Deserialize)]
struct Entry {
    path: Option<String>,
    url: Option<String>,
    digest: Option<String>,
    component: Option<String>,
    export: Option<String>,
    inherit_configuration: Option<InheritSetting>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "true, false or a list as inherit_configuration")]
enum InheritSetting {
    All(bool),
    Only(BTreeSet<String>),
}

impl Manifest {
    /// Returns the dependencies of a component, and the middleware of its trigger.
    ///
    /// # Errors
    /// One of them is invalid, or needs something that is not supported.
    pub fn composition(&self, component: &ManifestComponent) -> Result<Composition<Source>> {
        let inherits_all = component.dependencies_inherit_configuration;
        let dependencies = component.dependencies.iter();
        let dependencies = dependencies.map(|(name, entry)| self.dependency(name.clone(), entry, inherits_all));
        let middleware = component.middleware.iter().enumerate();
        let middleware = middleware.map(|(index, entry)| self.dependency(middleware_name(index), entry, false));
        Ok(Composition {
            dependencies: dependencies.collect::<Result<_>>()?,
            middleware: middleware.collect::<Result<_>>()?,
        })
    }

    fn dependency(&self, name: String, entry: &Value, inherits_all: bool) -> Result<Dependency<Source>> {
        let described = format!("the dependency {name:?}");
        // A string is the version of a package.
        let entry = if entry.is_string() {
            Entry::default()
        } else {
            Entry::deserialize(entry).map_err(Error::json(&described))?
        };

        let source = match (entry.path, entry.url, entry.component) {
            (Some(path), ..) => Source::Path(path),
            (_, Some(url), _) => {
                let digest =
                    entry.digest.ok_or_else(|| Error::Invalid(format!("{described} has a URL, but no digest")))?;
                Source::Url { url, digest }
            }
            (.., Some(id)) => {
                let missing =
                    || Error::Invalid(format!("{described} names the component {id:?}, which does not exist"));
                self.components.get(&id).ok_or_else(missing)?.source.clone()
            }
            (None, None, None) => {
                let remedy = "download it with `wkg get`, and name the file in `path`";
                return Err(Error::unsupported(format!("{described} from a package registry"), remedy));
            }
        };
        let inherits = match entry.inherit_configuration.unwrap_or(InheritSetting::All(inherits_all)) {
            InheritSetting::All(true) => Inheritance::All,
            InheritSetting::All(false) => Inheritance::default(),
            InheritSetting::Only(items) => Inheritance::Only(items),
        };
        Ok(Dependency { name, source, export: entry.export, inherits })
    }

    /// Moves the middleware of each trigger to its component. As in Spin, the trigger gets a copy of a component that other
    /// triggers name too.
    pub(super) fn move_middleware(&mut self) -> Result<()> {
        let named = self.triggers.values().flatten().filter_map(component_id);
        let mut seen = BTreeSet::new();
        let shared: BTreeSet<String> = named.filter(|id| !seen.insert(id.clone())).collect_btree();

        for (trigger_type, triggers) in &mut self.triggers {
            for trigger in triggers {
                let middleware = take_middleware(trigger_type, trigger)?;
                if middleware.is_empty() {
                    continue;
                }
                let missing =
                    || Error::Invalid(format!("the trigger {:?} has middleware, but no such component", trigger.id));
                let id = component_id(trigger).ok_or_else(missing)?;
                let component = self.components.get_mut(&id).ok_or_else(missing)?;
                if !shared.contains(&id) {
                    component.middleware = middleware;
                    continue;
                }

                let copy = ManifestComponent { middleware, build: None, ..component.clone() };
                let id = format!("{id}-for-{}", trigger.id);
                if self.components.insert(id.clone(), copy).is_some() {
                    return Err(Error::Invalid(format!("two components have the ID {id:?}")));
                }
                if self.components.len() > MAX_COMPONENTS {
                    return Err(Error::too_many_components());
                }
                trigger.config.insert("component".to_owned(), json!(id));
            }
        }
        Ok(())
    }
}

fn component_id(trigger: &Trigger) -> Option<String> {
    Some(trigger.config.get("component")?.as_str()?.to_owned())
}

/// Removes the `dependencies` of a trigger, and returns its middleware.
fn take_middleware(trigger_type: &str, trigger: &mut Trigger) -> Result<Vec<Value>> {
    let Some(dependencies) = trigger.config.remove("dependencies") else { return Ok(Vec::new()) };
    let described = format!("of the trigger {:?}", trigger.id);
    let mut lists: BTreeMap<String, Vec<Value>> =
        serde_json::from_value(dependencies).map_err(Error::json(format!("`dependencies` {described}")))?;

    match lists.keys().find(|key| *key != MIDDLEWARE || trigger_type != "http") {
        Some(key) => Err(Error::unsupported(
            format!("`dependencies.{key}` {described}"),
            "only HTTP triggers have dependencies, which are listed in `dependencies.middleware`",
        )),
        None => Ok(lists.remove(MIDDLEWARE).unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Application;

    fn parse(text: &str) -> Result<Manifest> {
        Manifest::parse(&format!("spin_manifest_version = 2\napplication.name = 'shop'\n{text}"))
    }

    fn dependency(table: &str, settings: &str) -> Result<Dependency<Source>> {
        let manifest = parse(&format!(
            "trigger = {{}}\n[component.a]\nsource = 'a.wasm'\ndependencies.'x:y' = {table}\n{settings}"
        ))?;
        Ok(manifest.composition(&manifest.components["a"])?.dependencies.remove(0))
    }

    #[test]
    fn a_dependency_inherits_only_what_it_asks_for() {
        let inherits =
            |own: &str, settings| dependency(&format!("{{ path = 'y.wasm'{own} }}"), settings).unwrap().inherits;
        let files = Inheritance::Only(["files".to_owned()].into());
        assert_eq!(inherits("", "key_value_stores = ['default']"), Inheritance::default());
        assert_eq!(inherits(", inherit_configuration = false", ""), Inheritance::default());
        assert_eq!(inherits(", inherit_configuration = true", ""), Inheritance::All);
        assert_eq!(inherits(", inherit_configuration = ['files']", ""), files);
        assert_eq!(inherits("", "dependencies_inherit_configuration = true"), Inheritance::All);
        assert_eq!(inherits(", inherit_configuration = ['files']", "dependencies_inherit_configuration = true"), files);
    }

    #[test]
    fn unusable_dependencies_are_refused_by_name() {
        for (table, expected) in [
            ("'1.0.0'", "from a package registry"),
            ("{ url = 'https://example.org/y.wasm' }", "no digest"),
            ("{ component = 'b' }", "does not exist"),
            ("{ path = 'y.wasm', inherit_configuration = 'files' }", "is invalid"),
        ] {
            let error = dependency(table, "").unwrap_err().to_string();
            assert!(error.contains("\"x:y\"") && error.contains(expected), "{error}");
        }
    }

    #[test]
    fn middleware_applies_only_to_its_own_trigger() {
        let text = r#"
            trigger.http = [
                { route = "/open", component = "a" },
                { route = "/closed", component = "a", dependencies.middleware = [{ path = "1.wasm" }, { component = "b" }] },
                { route = "/b", component = "b", dependencies.middleware = [{ path = "3.wasm" }] },
            ]
            component.a = { source = "a.wasm", build.command = "make", dependencies_inherit_configuration = true }
            component.b.source = "2.wasm"
        "#;
        let manifest = parse(text).unwrap();
        let application = Application::new(&manifest.lock()).unwrap();
        let ids: Vec<_> = application.http.iter().filter_map(|trigger| trigger.component()).collect();
        assert_eq!(ids, ["a", "a-for-http-trigger2", "b"]);
        assert!(manifest.components[ids[1]].build.is_none());

        for (id, paths) in ids.into_iter().zip([&[][..], &["1.wasm", "2.wasm"], &["3.wasm"]]) {
            let middleware = manifest.composition(&manifest.components[id]).unwrap().middleware;
            let expected = paths.iter().map(|path| (Source::Path(path.to_string()), Inheritance::default()));
            assert!(middleware.into_iter().map(|it| (it.source, it.inherits)).eq(expected), "{id}");
        }
    }

    #[test]
    fn middleware_that_would_not_run_is_refused() {
        for (trigger, expected) in [
            ("http = [{ route = '/', static_response = {}, dependencies.middleware = [{}] }]", "has middleware"),
            ("http = [{ route = '/', component = 'a', dependencies.filters = [{}] }]", "`dependencies.filters`"),
            ("redis = [{ channel = 'c', component = 'a', dependencies.middleware = [{}] }]", "only HTTP triggers"),
        ] {
            let error = parse(&format!("component.a.source = 'a.wasm'\ntrigger.{trigger}")).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
