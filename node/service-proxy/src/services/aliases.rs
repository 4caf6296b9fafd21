//! Services of type `ExternalName` whose names lead to other Services of the cluster. Pure.

use dns::resolver::ALIASES_MAX;
use k8s_openapi::api::core::v1::Service;

use super::ObjectKey;

/// The name for which a Service is an alias.
pub(crate) fn external_name(service: &Service) -> Option<&str> {
    service.spec.as_ref().filter(|spec| spec.type_.as_deref() == Some("ExternalName"))?.external_name.as_deref()
}

/// The Service to which a name belongs; `None` if it is no name of a Service in this domain.
pub(crate) fn service_of(name: &str, domain: &str) -> Option<ObjectKey> {
    let mut labels = name.trim_end_matches('.').strip_suffix(domain)?.strip_suffix(".svc.")?.rsplit('.');
    Some((labels.next()?.to_owned(), labels.next()?.to_owned()))
}

/// Returns why the name of a Service cannot be resolved, if its aliases do not end. `alias_of` returns the
/// [`external_name`] of a Service.
pub(crate) fn endless<'a>(
    start: &ObjectKey,
    domain: &str,
    alias_of: impl Fn(&ObjectKey) -> Option<&'a str>,
) -> Option<String> {
    let mut chain = vec![start.clone()];
    let problem = loop {
        let target = alias_of(chain.last()?)?;
        if chain.len() > ALIASES_MAX {
            break format!("through more than {ALIASES_MAX} aliases");
        }
        let next = service_of(target, domain)?;
        let is_circle = chain.contains(&next);
        chain.push(next);
        if is_circle {
            break "in a circle".to_owned();
        }
    };
    let names: Vec<String> = chain.iter().map(|(namespace, name)| format!("{name}.{namespace}")).collect();
    Some(format!(
        "externalName leads {problem} ({}), so the name cannot be resolved: change it in one of these Services",
        names.join(" -> ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Follows the aliases from the Service `0`. The name of each Service is its index.
    fn check(targets: &[String]) -> Option<String> {
        let alias_of = |(_, name): &ObjectKey| targets.get(name.parse::<usize>().ok()?).map(String::as_str);
        endless(&("ns".to_owned(), "0".to_owned()), "cluster.local", alias_of)
    }

    fn name(index: usize) -> String {
        format!("{index}.ns.svc.cluster.local")
    }

    #[test]
    fn circles_and_chains_that_the_dns_server_gives_up_are_named() {
        let circle = check(&[name(1), format!("host.{}.", name(0))]).unwrap();
        assert!(circle.contains("in a circle (0.ns -> 1.ns -> 0.ns)"), "{circle}");
        assert_eq!(check(&[name(1), "0.ns.svc.other.example".to_owned()]), None);
        let chain = |length| (1..=length).map(name).collect::<Vec<_>>();
        assert_eq!(check(&chain(ALIASES_MAX)), None);
        assert!(check(&chain(ALIASES_MAX + 1)).unwrap().contains("more than 8 aliases"));
    }
}
