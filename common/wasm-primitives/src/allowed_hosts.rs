//! Hosts that a guest may connect to.

use http::uri::Authority;

/// Pattern of allowed hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
enum HostPattern {
    /// `*`
    Any,
    /// `host` on one port, or on all.
    Host { host: String, port: Option<u16> },
    /// `*.domain`: every subdomain, but not the domain itself.
    Subdomains { domain: String, port: Option<u16> },
}

/// Hosts that a guest may reach by HTTP; none by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedHosts(Vec<HostPattern>);

/// A text that is no pattern of hosts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid host: use `host`, `*.domain` (each with or without `:port`) or `*`")]
pub struct HostPatternError(String);

impl AllowedHosts {
    /// Parses `host`, `host:port` (IPv6 addresses in brackets), `*.domain`, `*.domain:port` and `*`.
    ///
    /// # Errors
    /// A text is something else.
    pub fn parse(hosts: &[String]) -> Result<Self, HostPatternError> {
        hosts.iter().map(|text| parse_pattern(text)).collect::<Result<_, _>>().map(Self)
    }

    /// Whether requests to this host and port are allowed. Case is ignored, as in DNS.
    #[must_use]
    pub fn allow(&self, host: &str, port: u16) -> bool {
        self.0.iter().any(|pattern| match pattern {
            HostPattern::Any => true,
            HostPattern::Host { host: allowed, port: allowed_port } => {
                allowed.eq_ignore_ascii_case(host) && allowed_port.is_none_or(|allowed_port| allowed_port == port)
            }
            HostPattern::Subdomains { domain, port: allowed_port } => {
                is_subdomain(host, domain) && allowed_port.is_none_or(|allowed_port| allowed_port == port)
            }
        })
    }
}

/// Whether the host is a subdomain.
fn is_subdomain(host: &str, domain: &str) -> bool {
    let at = host.len().checked_sub(domain.len());
    let Some((name, end)) = at.and_then(|at| host.split_at_checked(at)) else { return false };
    end.eq_ignore_ascii_case(domain) && name.len() > 1 && name.ends_with('.')
}

fn parse_pattern(text: &str) -> Result<HostPattern, HostPatternError> {
    let text = text.trim();
    if text == "*" {
        return Ok(HostPattern::Any);
    }
    let invalid = || HostPatternError(text.to_owned());
    let (subdomains, rest) = text.strip_prefix("*.").map_or((false, text), |rest| (true, rest));
    let authority: Authority = rest.parse().map_err(|_| invalid())?;
    let host = authority.host();
    if host.is_empty() || host.contains('*') || text.contains('@') {
        return Err(invalid());
    }
    // `host:` and `host:99999` parse as an authority without a port.
    if authority.port_u16().is_none() && host.len() != rest.len() {
        return Err(invalid());
    }
    let name = host.to_owned();
    let port = authority.port_u16();
    Ok(if subdomains { HostPattern::Subdomains { domain: name, port } } else { HostPattern::Host { host: name, port } })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(granted: &[&str], host: &str, port: u16, expected: bool) {
        let granted: Vec<String> = granted.iter().map(ToString::to_string).collect();
        assert_eq!(AllowedHosts::parse(&granted).unwrap().allow(host, port), expected, "{granted:?} for {host}:{port}");
    }

    #[test]
    fn only_granted_hosts_are_allowed() {
        check(&[], "127.0.0.1", 80, false);
        check(&["127.0.0.1:9000"], "127.0.0.1", 9000, true);
        check(&["127.0.0.1:9000"], "127.0.0.1", 9001, false);
        check(&["Example.org"], "example.ORG", 443, true);
        check(&["example.org"], "evil-example.org", 443, false);
        check(&["[::1]:80"], "[::1]", 80, true);
        check(&["a", "*"], "anything", 1, true);
        check(&["*.example.org"], "a.b.EXAMPLE.org", 443, true);
        check(&["*.example.org"], "example.org", 443, false);
        check(&["*.example.org"], ".example.org", 443, false);
        check(&["*.example.org"], "evil-example.org", 443, false);
        check(&["*.example.org:443"], "a.example.org", 80, false);
    }

    #[test]
    fn patterns_that_never_match_are_rejected() {
        for wrong in ["", "host:", "host:99999", "*.", "*.*.org", "a.*.org", "user@host", "a b"] {
            assert_eq!(AllowedHosts::parse(&[wrong.to_owned()]), Err(HostPatternError(wrong.to_owned())));
        }
    }
}
