//! The setting `defaultUlimits`: resource limits of Linux containers.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use runtime_contract::Ulimit;
use serde::Deserialize;
use serde_json::Value;

/// The setting as it is written. Each value is one limit, or `SOFT:HARD` as in `docker run --ulimit`.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct UlimitSettings(BTreeMap<String, Value>);

impl UlimitSettings {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn resolve(&self) -> anyhow::Result<Vec<Ulimit>> {
        self.0
            .iter()
            .map(|(name, value)| parse(name, value).with_context(|| format!("defaultUlimits: {name}")))
            .collect()
    }
}

fn parse(name: &str, value: &Value) -> anyhow::Result<Ulimit> {
    runtime::linux::ulimit_resource(name).context("unknown resource: use a name such as nofile or memlock")?;

    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let number = |part: &str| match part {
        "unlimited" | "-1" => Ok(u64::MAX),
        _ => {
            part.parse().with_context(|| format!("{text:?} is not a limit: use a number, unlimited, or \"SOFT:HARD\""))
        }
    };
    let (soft, hard) = text.split_once(':').unwrap_or((&text, &text));
    let (soft, hard) = (number(soft)?, number(hard)?);
    ensure!(soft <= hard, "the soft limit is above the hard limit");
    Ok(Ulimit { name: name.to_owned(), soft, hard })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn limits_are_numbers_pairs_or_unlimited() {
        let limits = |value| parse("nofile", &value).map(|limit| (limit.soft, limit.hard)).ok();
        assert_eq!(limits(json!(1024)), Some((1024, 1024)));
        assert_eq!(limits(json!("1024:unlimited")), Some((1024, u64::MAX)));
        assert_eq!(limits(json!(-1)), Some((u64::MAX, u64::MAX)));
        assert_eq!([json!("2:1"), json!("many"), json!(1.5), json!(null)].map(limits), [None; 4]);
        assert!(parse("files", &json!(1)).is_err());
    }
}
