//! The filter that `BIREME_LOG` sets.

use tracing_subscriber::EnvFilter;

/// The environment variable with the filter.
pub(super) const VARIABLE: &str = "BIREME_LOG";

/// The filter if the variable is missing or invalid.
const DEFAULT: &str = "info,openraft=error";

/// The other crates of the node agent, to which the level of `agent` applies too.
const AGENT_CRATES: [&str; 3] = ["node_client", "service_proxy", "volumes"];

pub(super) fn from_environment() -> EnvFilter {
    let given = std::env::var(VARIABLE).ok().and_then(|text| parse(&text));
    given.unwrap_or_else(|| EnvFilter::new(DEFAULT))
}

fn parse(text: &str) -> Option<EnvFilter> {
    let agent = text.split(',').filter(|directive| directive.split('=').next() == Some("agent"));
    let implied = agent.flat_map(|directive| AGENT_CRATES.map(|name| directive.replacen("agent", name, 1) + ","));
    // A later directive replaces an earlier one for the same target, so the user's own come last.
    EnvFilter::try_new(implied.collect::<String>() + text).ok()
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    /// Whether debug messages of the policies, the volumes, the dashboard and the server are logged.
    fn debugged(filter: &str) -> [bool; 4] {
        let subscriber = tracing_subscriber::fmt().with_env_filter(parse(filter).unwrap()).finish();
        tracing::subscriber::with_default(subscriber, || {
            [
                tracing::enabled!(target: "service_proxy::policies", Level::DEBUG),
                tracing::enabled!(target: "volumes::nfs", Level::DEBUG),
                tracing::enabled!(target: "dashboard::page", Level::DEBUG),
                tracing::enabled!(target: "server", Level::DEBUG),
            ]
        })
    }

    #[test]
    fn the_level_of_the_agent_applies_to_all_of_its_crates() {
        assert_eq!(debugged("info"), [false; 4]);
        assert_eq!(debugged("info,agent=debug"), [true, true, false, false]);
        assert_eq!(debugged("agent"), [true, true, false, false]);
        assert_eq!(debugged("debug,agent=warn"), [false, false, true, true]);
        assert_eq!(debugged("volumes=warn,agent=debug"), [true, false, false, false]);
    }
}
