//! Limits of the Wasm compiler, from the configuration file or the environment.

use std::num::NonZeroU32;
use std::time::Duration;

use anyhow::Context;
use api::quantity::Quantity;
use serde::Deserialize;
use serde_json::Value;
use wasm::CompileLimits;

/// The section `wasmCompiler` of the configuration file.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct WasmCompilerSettings {
    max_artifact_size: Option<Value>,
    #[serde(rename = "maxCPUSeconds")]
    max_cpu_seconds: Option<NonZeroU32>,
    max_memory: Option<Value>,
}

impl WasmCompilerSettings {
    pub(crate) fn resolve(&self) -> anyhow::Result<CompileLimits> {
        let input = self.max_artifact_size.as_ref().map(bytes).transpose().context("maxArtifactSize")?;
        let memory = self.max_memory.as_ref().map(bytes).transpose().context("maxMemory")?;
        Ok(limits(input, self.max_cpu_seconds, memory))
    }
}

/// Returns the limits of `wasm run`. `variable` returns the value of an environment variable.
pub(crate) fn limits_from_environment(variable: impl Fn(&str) -> Option<String>) -> anyhow::Result<CompileLimits> {
    const CPU: &str = "BIREME_WASM_MAX_CPU_SECONDS";
    let size = |name: &'static str| variable(name).map(|text| bytes(&Value::String(text))).transpose().context(name);
    let cpu = variable(CPU).map(|text| text.parse::<NonZeroU32>()).transpose().context(CPU)?;
    Ok(limits(size("BIREME_WASM_MAX_ARTIFACT_SIZE")?, cpu, size("BIREME_WASM_MAX_MEMORY")?))
}

fn limits(input: Option<u64>, cpu_seconds: Option<NonZeroU32>, memory: Option<u64>) -> CompileLimits {
    let defaults = CompileLimits::default();
    let cpu = cpu_seconds.map(|seconds| Duration::from_secs(seconds.get().into()));
    CompileLimits { cpu, memory, input: input.unwrap_or(defaults.input), ..defaults }
}

fn bytes(value: &Value) -> anyhow::Result<u64> {
    let bytes = Quantity::from_value(value).ok().and_then(|quantity| u64::try_from(quantity.bytes()).ok());
    bytes.filter(|bytes| *bytes > 0).with_context(|| format!("{value} is not a positive quantity, such as 512Mi"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn from_file(section: Value) -> anyhow::Result<CompileLimits> {
        serde_json::from_value::<WasmCompilerSettings>(section)?.resolve()
    }

    #[test]
    fn file_and_environment_set_the_same_limits() {
        let expected =
            CompileLimits { cpu: Some(Duration::from_secs(90)), wall: None, memory: Some(1 << 30), input: 1000 };
        let section = json!({"maxArtifactSize": 1000, "maxCPUSeconds": 90, "maxMemory": "1Gi"});
        assert_eq!(from_file(section).unwrap(), expected);

        let variables = json!({
            "BIREME_WASM_MAX_ARTIFACT_SIZE": "1k", "BIREME_WASM_MAX_CPU_SECONDS": "90", "BIREME_WASM_MAX_MEMORY": "1Gi",
        });
        assert_eq!(limits_from_environment(|name| variables[name].as_str().map(str::to_owned)).unwrap(), expected);
        assert_eq!(limits_from_environment(|_| None).unwrap(), CompileLimits::default());
    }

    #[test]
    fn invalid_limits_are_refused() {
        for section in [json!({"maxMemory": "0"}), json!({"maxArtifactSize": "big"}), json!({"maxCPUSeconds": 0})] {
            assert!(from_file(section.clone()).is_err(), "{section}");
        }
    }
}
