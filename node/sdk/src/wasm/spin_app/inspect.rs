//! The report of `wasm inspect` about a Spin application.

use cli::arguments::ReportFormat;
use serde::Serialize;
use serde_json::json;
use spin::HttpTarget;

use super::SpinApp;

/// A component in the report.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ComponentReport<'a> {
    id: &'a str,
    digest: &'a str,
    allowed_outbound_hosts: &'a [String],
    key_value_stores: &'a [String],
    databases: &'a [String],
    ai_models: &'a [String],
    imports: &'a [String],
    unknown_imports: Vec<String>,
    unimplemented_imports: Vec<String>,
    exports: &'a [String],
}

/// A trigger in the report.
#[derive(Serialize)]
struct TriggerReport<'a> {
    r#type: &'static str,
    /// Route, channel or cron expression; `None` for a private route and for a command.
    on: Option<&'a str>,
    /// `None` for a static response.
    component: Option<&'a str>,
}

impl SpinApp {
    /// Describes the application's triggers, variables and components. Defaults are left out, because they can be secret.
    pub(in crate::wasm) fn report(&self, format: Option<ReportFormat>) -> anyhow::Result<String> {
        let Some(ReportFormat::Json) = format else { return Ok(self.text()) };
        let application = &self.artifact.application;
        let variables = application.variables.iter().map(|(name, it)| json!({"name": name, "required": it.is_none()}));
        let report = json!({
            "form": "spin", "name": application.name, "version": application.version, "triggers": self.triggers(),
            "variables": variables.collect::<Vec<_>>(), "components": self.components(),
        });
        Ok(serde_json::to_string_pretty(&report)? + "\n")
    }

    fn triggers(&self) -> Vec<TriggerReport<'_>> {
        let application = &self.artifact.application;
        let http = application.http.iter().map(|trigger| TriggerReport {
            r#type: "http",
            on: trigger.route.as_deref(),
            component: match &trigger.target {
                HttpTarget::Component(id) => Some(id),
                HttpTarget::Static(_) => None,
            },
        });
        let redis = application.redis.iter().map(|trigger| TriggerReport {
            r#type: "redis",
            on: Some(&trigger.channel),
            component: Some(&trigger.component),
        });
        let cron = application.cron.iter().map(|trigger| TriggerReport {
            r#type: "cron",
            on: Some(&trigger.cron_expression),
            component: Some(&trigger.component),
        });
        let commands =
            application.commands.iter().map(|id| TriggerReport { r#type: "command", on: None, component: Some(id) });
        http.chain(redis).chain(cron).chain(commands).collect()
    }

    fn components(&self) -> Vec<ComponentReport<'_>> {
        let components = self.artifact.application.components.iter().filter_map(|component| {
            let binary = self.artifact.binaries.iter().find(|binary| binary.source == component.source)?;
            Some(ComponentReport {
                id: &component.id,
                digest: &component.source,
                allowed_outbound_hosts: &component.outbound_hosts,
                key_value_stores: &component.key_value_stores,
                databases: &component.databases,
                ai_models: &component.ai_models,
                imports: &binary.artifact.imports,
                unknown_imports: wasm::unprovided_imports(&binary.artifact),
                unimplemented_imports: wasm::unimplemented_imports(&binary.artifact),
                exports: &binary.artifact.exports,
            })
        });
        components.collect()
    }

    fn text(&self) -> String {
        let application = &self.artifact.application;
        let name = format!("name:    {}", application.name);
        let mut lines = vec!["form:    Spin application".to_owned(), name, "triggers:".to_owned()];
        for TriggerReport { r#type: kind, on, component } in self.triggers() {
            let on = on.unwrap_or(if kind == "command" { "(at the start)" } else { "(private)" });
            lines.push(format!("  {kind} {on} -> {}", component.unwrap_or("(static response)")));
        }
        lines.push(format!("variables:{}", if application.variables.is_empty() { " none" } else { "" }));
        for (name, default) in &application.variables {
            lines.push(format!("  {name}{}", if default.is_none() { " (required)" } else { "" }));
        }

        for component in self.components() {
            lines.extend([format!("component {}:", component.id), format!("  digest: {}", component.digest)]);
            let lists = [
                ("outbound hosts", component.allowed_outbound_hosts),
                ("key-value stores", component.key_value_stores),
                ("databases", component.databases),
                ("AI models", component.ai_models),
                ("imports not provided by Bireme", component.unknown_imports.as_slice()),
                ("imports not implemented (calls fail)", component.unimplemented_imports.as_slice()),
            ];
            for (title, names) in lists.iter().filter(|(_, names)| !names.is_empty()) {
                lines.push(format!("  {title}: {}", names.join(", ")));
            }
        }
        lines.iter().map(|line| cli::output::escape(line).into_owned() + "\n").collect()
    }
}
