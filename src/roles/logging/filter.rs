//! The filter that `BIREME_LOG` sets.

use tracing_subscriber::EnvFilter;

/// The environment variable with the filter.
pub(super) const VARIABLE: &str = "BIREME_LOG";

/// The filter if the variable is missing or invalid.
const DEFAULT: &str = "info,openraft=error";

/// Log targets of release 0.2.0, each with a crate that its code has moved to.
const MOVED_TARGETS: [(&str, &str); 5] = [
    ("agent", "node_client"),
    ("agent", "service_proxy"),
    ("agent", "volumes"),
    ("agent::volumes", "volumes"),
    ("bireme::roles::dashboard", "dashboard"),
];

pub(super) fn from_environment() -> EnvFilter {
    let given = std::env::var(VARIABLE).ok().and_then(|text| parse(&text));
    given.unwrap_or_else(|| EnvFilter::new(DEFAULT))
}

/// Parses a filter in which the old name of a target also selects its new one.
fn parse(text: &str) -> Option<EnvFilter> {
    // A later directive replaces an earlier one for the same target, so the user's own come last.
    let mut directives = Vec::new();
    for (old, new) in MOVED_TARGETS {
        directives.extend(text.split(',').filter_map(|directive| translate(directive, old, new)));
    }
    directives.push(text.to_owned());
    EnvFilter::try_new(directives.join(",")).ok()
}

/// Returns the directive for the target `new`, if the given one applies to `old` or to a module in it.
fn translate(directive: &str, old: &str, new: &str) -> Option<String> {
    let (target, level) = directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()));
    if target == old || old.strip_prefix(target).is_some_and(|rest| rest.starts_with("::")) {
        return Some(format!("{new}{level}"));
    }
    let module = target.strip_prefix(old)?.strip_prefix("::")?;
    Some(format!("{new}::{module}{level}"))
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
    fn filters_for_earlier_releases_select_the_same_messages() {
        assert_eq!(debugged("info"), [false; 4]);
        assert_eq!(debugged("info,agent=debug"), [true, true, false, false]);
        assert_eq!(debugged("agent"), [true, true, false, false]);
        assert_eq!(debugged("debug,agent=warn"), [false, false, true, true]);
        assert_eq!(debugged("agent::policies=debug"), [true, false, false, false]);
        assert_eq!(debugged("agent::volumes::nfs=debug"), [false, true, false, false]);
        assert_eq!(debugged("bireme=debug"), [false, false, true, false]);
        assert_eq!(debugged("volumes=warn,agent=debug"), [true, false, false, false]);
    }
}
