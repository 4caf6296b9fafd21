//! Configuration of authentication, with the names of Kubernetes' `AuthenticationConfiguration`, and the issuers in it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::TokenAlgorithm;
use super::claim_expressions::ClaimExpressions;
use super::config_error::{AuthenticationConfigError, JwtConfigError, MappingError, SettingError};
use super::issuer::Issuer;
use super::own_issuer::{self, DEFAULT_ISSUER, LEGACY_ISSUER};

/// Most outside issuers; as in Kubernetes.
pub(super) const ISSUERS_MAX: usize = 64;

/// The cluster's ServiceAccount tokens, and the credentials that are accepted besides them and certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct AuthenticationConfig {
    /// Requests without credentials.
    pub anonymous: AnonymousConfig,
    /// Outside issuers of tokens.
    pub jwt: Vec<JwtConfig>,
    /// The algorithms whose keys for ServiceAccount tokens are published. The first one signs.
    pub service_account_algorithms: Vec<TokenAlgorithm>,
    /// Issuers of ServiceAccount tokens. New tokens name the first one.
    pub service_account_issuers: Vec<String>,
    /// URL of the public keys in the discovery document, if not that of this server.
    #[serde(rename = "serviceAccountJWKSURI")]
    pub service_account_jwks_uri: Option<String>,
    /// Audiences of the API besides the built-in ones; if empty, the issuers.
    pub api_audiences: Vec<String>,
}

impl Default for AuthenticationConfig {
    fn default() -> Self {
        Self {
            anonymous: AnonymousConfig::default(),
            jwt: Vec::new(),
            service_account_algorithms: vec![TokenAlgorithm::default()],
            service_account_issuers: Vec::new(),
            service_account_jwks_uri: None,
            api_audiences: Vec::new(),
        }
    }
}

/// Requests without credentials. What they may do is up to authorization.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct AnonymousConfig {
    /// Whether they are accepted as `system:anonymous`, rather than refused with 401.
    pub enabled: bool,
    /// If there are any, only requests that meet one of them are accepted.
    #[serde(default)]
    pub conditions: Vec<AnonymousCondition>,
}

impl Default for AnonymousConfig {
    fn default() -> Self {
        Self { enabled: true, conditions: Vec::new() }
    }
}

impl AnonymousConfig {
    /// Whether a request without credentials for this path is accepted.
    pub(crate) fn accepts(&self, path: &str) -> bool {
        self.enabled && (self.conditions.is_empty() || self.conditions.iter().any(|condition| condition.path == path))
    }
}

/// A condition for requests without credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct AnonymousCondition {
    /// The path, such as `/healthz`.
    pub path: String,
}

/// An outside issuer, and what its tokens say about users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct JwtConfig {
    /// The issuer.
    pub issuer: IssuerConfig,
    /// Conditions for the claims of a token.
    #[serde(default)]
    pub claim_validation_rules: Vec<ClaimRule>,
    /// The claims that become attributes of the user.
    pub claim_mappings: ClaimMappings,
    /// Conditions for the user that the claims describe.
    #[serde(default)]
    pub user_validation_rules: Vec<UserRule>,
}

/// An outside issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct IssuerConfig {
    /// URL that its tokens name as `iss`.
    pub url: String,
    /// URL of its discovery document, if that is not below `url`.
    #[serde(default, rename = "discoveryURL")]
    pub discovery_url: Option<String>,
    /// Certificates, PEM, with which its servers are verified instead of those of the machine.
    #[serde(default)]
    pub certificate_authority: Option<String>,
    /// Audiences, one of which a token must be for.
    pub audiences: Vec<String>,
    /// `MatchAny`, which several audiences need.
    #[serde(default)]
    pub audience_match_policy: Option<String>,
}

/// A condition for the claims of a token: a claim with its value, or an expression.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ClaimRule {
    /// Name of a claim that must exist.
    #[serde(default)]
    pub claim: String,
    /// Its value.
    #[serde(default)]
    pub required_value: String,
    /// An expression about `claims` that must be true.
    #[serde(default)]
    pub expression: String,
    /// The reason that is given if it is not.
    #[serde(default)]
    pub message: String,
}

/// A condition for a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct UserRule {
    /// An expression about `user` that must be true.
    pub expression: String,
    /// The reason that is given if it is not.
    #[serde(default)]
    pub message: String,
}

/// Claims by the attributes of a user that they become.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ClaimMappings {
    /// Name.
    pub username: PrefixedClaimOrExpression,
    /// Groups: a claim with one or several.
    #[serde(default)]
    pub groups: Option<PrefixedClaimOrExpression>,
    /// UID.
    #[serde(default)]
    pub uid: Option<ClaimOrExpression>,
    /// Further attributes.
    #[serde(default)]
    pub extra: Vec<ExtraMapping>,
}

/// A claim, and the text to put before its value, so that outside names cannot equal those of the cluster; or an
/// expression.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct PrefixedClaimOrExpression {
    /// Name of the claim.
    #[serde(default)]
    pub claim: String,
    /// Prefix, which may be empty but not absent.
    #[serde(default)]
    pub prefix: Option<String>,
    /// An expression about `claims`.
    #[serde(default)]
    pub expression: String,
}

/// A claim or an expression.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ClaimOrExpression {
    /// Name of the claim.
    #[serde(default)]
    pub claim: String,
    /// An expression about `claims`.
    #[serde(default)]
    pub expression: String,
}

/// An attribute of a user that authorizers and policies can read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ExtraMapping {
    /// Name, such as `example.com/team`.
    pub key: String,
    /// An expression about `claims`.
    pub value_expression: String,
}

impl AuthenticationConfig {
    /// Checks the configuration.
    ///
    /// # Errors
    /// The first problem, with the field that causes it and a remedy.
    pub fn validate(&self) -> Result<(), AuthenticationConfigError> {
        self.check_settings().map_err(AuthenticationConfigError)
    }

    /// Checks the configuration, and the CA certificates of its issuers.
    ///
    /// # Errors
    /// Those with which a server would refuse it.
    pub fn check_issuers(&self) -> Result<(), AuthenticationConfigError> {
        Issuers::of(self).map(drop)
    }

    fn check_settings(&self) -> Result<(), SettingError> {
        if !self.anonymous.enabled && !self.anonymous.conditions.is_empty() {
            return Err(SettingError::AnonymousConditions);
        }
        let algorithms = &self.service_account_algorithms;
        if !matches!(algorithms[..], [_] | [_, _]) || algorithms.first() == algorithms.get(1) {
            return Err(SettingError::Algorithms);
        }
        own_issuer::validate(self)?;
        if self.jwt.len() > ISSUERS_MAX {
            return Err(SettingError::TooManyIssuers(self.jwt.len()));
        }
        let mut urls = BTreeSet::from([DEFAULT_ISSUER, LEGACY_ISSUER]);
        urls.extend(self.service_account_issuers.iter().map(String::as_str));
        for (index, jwt) in self.jwt.iter().enumerate() {
            jwt.validate(&mut urls).map_err(|source| SettingError::Jwt { index, source })?;
        }
        Ok(())
    }
}

impl JwtConfig {
    /// `urls` are those of other issuers.
    fn validate<'a>(&'a self, urls: &mut BTreeSet<&'a str>) -> Result<(), JwtConfigError> {
        let IssuerConfig { url, discovery_url, audiences, audience_match_policy, .. } = &self.issuer;
        for (field, url) in [("url", Some(url)), ("discoveryURL", discovery_url.as_ref())] {
            if let Some(why) = url.and_then(|url| url_problem(url)) {
                return Err(JwtConfigError::InvalidUrl { field, why });
            }
        }
        if !urls.insert(url) {
            return Err(JwtConfigError::RepeatedUrl(url.clone()));
        }
        if discovery_url.as_ref() == Some(url) {
            return Err(JwtConfigError::RedundantDiscoveryUrl);
        }
        if audiences.is_empty() || audiences.iter().any(String::is_empty) {
            return Err(JwtConfigError::NoAudience);
        }
        match audience_match_policy.as_deref() {
            None | Some("") if audiences.len() > 1 => Err(JwtConfigError::NoMatchPolicy),
            None | Some("" | "MatchAny") => Ok(()),
            Some(other) => Err(JwtConfigError::UnknownMatchPolicy(other.to_owned())),
        }?;
        self.claim_mappings.validate()?;
        for (index, rule) in self.claim_validation_rules.iter().enumerate() {
            let is_valid = if rule.claim.is_empty() {
                !rule.expression.is_empty() && rule.required_value.is_empty()
            } else {
                rule.expression.is_empty() && rule.message.is_empty()
            };
            if !is_valid {
                return Err(JwtConfigError::ClaimRule { index });
            }
        }
        ClaimExpressions::compile(self).map(drop)
    }
}

impl ClaimMappings {
    fn validate(&self) -> Result<(), MappingError> {
        let Self { username, groups, uid, extra } = self;
        if username.claim.is_empty() && username.expression.is_empty() {
            return Err(MappingError::NoUsername);
        }
        for (field, mapping) in [("username", Some(username)), ("groups", groups.as_ref())] {
            let Some(PrefixedClaimOrExpression { claim, prefix, expression }) = mapping else { continue };
            check_source(field, claim, expression)?;
            if !claim.is_empty() && prefix.is_none() {
                return Err(MappingError::NoPrefix { field });
            }
            if !expression.is_empty() && prefix.is_some() {
                return Err(MappingError::PrefixAndExpression { field });
            }
        }
        if let Some(ClaimOrExpression { claim, expression }) = uid {
            check_source("uid", claim, expression)?;
        }
        for (index, ExtraMapping { key, .. }) in extra.iter().enumerate() {
            let why = match key.split_once('/') {
                Some((domain, path)) if api::name::subdomain(domain).is_empty() && !path.is_empty() => {
                    let is_reserved = ["kubernetes.io", "k8s.io"]
                        .iter()
                        .any(|own| format!(".{domain}").ends_with(&format!(".{own}")));
                    let is_repeated = extra.iter().take(index).any(|other| other.key == *key);
                    match (is_reserved, is_repeated) {
                        (true, _) => "this domain is reserved for Kubernetes: use your own",
                        (_, true) => "another entry has the same key",
                        _ if *key != key.to_lowercase() => "it must be in lower case",
                        _ => continue,
                    }
                }
                _ => "it must begin with a domain, such as example.com/team",
            };
            return Err(MappingError::ExtraKey { index, key: key.clone(), why });
        }
        Ok(())
    }
}

/// Refuses an attribute with both a claim and an expression, or with neither.
fn check_source(field: &'static str, claim: &str, expression: &str) -> Result<(), MappingError> {
    match (claim.is_empty(), expression.is_empty()) {
        (false, false) => Err(MappingError::ClaimAndExpression { field }),
        (true, true) => Err(MappingError::NoClaim { field }),
        _ => Ok(()),
    }
}

/// The reason why a text cannot be the URL of an issuer.
pub(super) fn url_problem(url: &str) -> Option<&'static str> {
    let Ok(parsed) = url.parse::<http::Uri>() else { return Some("invalid URL") };
    if parsed.scheme_str() != Some("https") {
        return Some("the URL must begin with https://");
    }
    if parsed.host().is_none_or(str::is_empty) {
        return Some("the URL must contain a host");
    }
    let authority = parsed.authority().map(http::uri::Authority::as_str).unwrap_or_default();
    if authority.contains('@') {
        return Some("the URL must not contain a user");
    }
    let port = parsed.host().and_then(|host| authority.strip_prefix(host)?.strip_prefix(':'));
    if port.is_some_and(|port| !port.is_empty()) && parsed.port().is_none() {
        return Some("the port must be a number up to 65535");
    }
    (parsed.query().is_some() || url.contains('#')).then_some("the URL must have neither a query nor a fragment")
}

/// The outside issuers that this cluster trusts.
#[derive(Debug, Default)]
pub(crate) struct Issuers(Vec<Issuer>);

impl Issuers {
    /// The issuers of a configuration.
    ///
    /// # Errors
    /// If the configuration is not valid, or a certificate cannot be read.
    pub(crate) fn of(config: &AuthenticationConfig) -> Result<Self, AuthenticationConfigError> {
        config.validate()?;
        let open = |(index, jwt)| Issuer::of(jwt).map_err(|source| SettingError::Jwt { index, source });
        config.jwt.iter().enumerate().map(open).collect::<Result<_, _>>().map(Self).map_err(AuthenticationConfigError)
    }

    /// The issuer with this URL.
    pub(super) fn find(&self, url: &str) -> Option<&Issuer> {
        self.0.iter().find(|issuer| issuer.url() == url)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn problem(config: Value) -> String {
        serde_json::from_value::<AuthenticationConfig>(config).unwrap().validate().unwrap_err().to_string()
    }

    #[test]
    fn an_invalid_configuration_is_refused_by_field() {
        let jwt = |issuer: Value| json!({"jwt": [{"issuer": issuer, "claimMappings": {"username": {"claim": "sub", "prefix": "x:"}}}]});
        let check = |issuer: Value, expected: &str| {
            let problem = problem(jwt(issuer));
            assert!(problem.contains(expected), "{problem}");
        };
        check(json!({"url": "http://a", "audiences": ["a"]}), "jwt[0].issuer.url: the URL must begin with https://");
        check(json!({"url": "https://u@a", "audiences": ["a"]}), "must not contain a user");
        check(json!({"url": "https://a?b", "audiences": ["a"]}), "neither a query");
        check(json!({"url": DEFAULT_ISSUER, "audiences": ["a"]}), "of this cluster's own tokens");
        check(json!({"url": "https://a", "audiences": []}), "issuer.audiences: name at least one");
        check(json!({"url": "https://a", "audiences": ["a", "b"]}), "several audiences need MatchAny");
        let without_prefix = json!({"jwt": [{"issuer": {"url": "https://a", "audiences": ["a"]},
            "claimMappings": {"username": {"claim": "sub"}}}]});
        assert!(problem(without_prefix).contains("jwt[0].claimMappings.username.prefix: a claim needs a prefix"));
        let mappings = |mappings: Value, rules: Value, expected: &str| {
            let issuer = json!({"url": "https://a", "audiences": ["a"]});
            let jwt = json!({"issuer": issuer, "claimMappings": mappings, "claimValidationRules": rules});
            let problem = problem(json!({"jwt": [jwt]}));
            assert!(problem.contains(expected), "{problem}");
        };
        let email = json!({"username": {"expression": "claims.email"}});
        mappings(
            json!({"username": {"expression": "claims."}}),
            json!([]),
            "claimMappings.username.expression: compilation",
        );
        mappings(
            json!({"username": {"expression": "'a'", "claim": "sub"}}),
            json!([]),
            "either a claim or an expression",
        );
        mappings(email.clone(), json!([]), "also check claims.email_verified");
        mappings(email, json!([{"expression": "claims.email_verified"}]), "must evaluate to bool");
        let extra =
            |key: &str| json!({"username": {"expression": "'a'"}, "extra": [{"key": key, "valueExpression": "'b'"}]});
        mappings(extra("team"), json!([]), "claimMappings.extra[0].key: team: it must begin with a domain");
        mappings(extra("x.k8s.io/team"), json!([]), "reserved for Kubernetes");
        assert!(problem(json!({"anonymous": {"enabled": false, "conditions": [{"path": "/x"}]}})).contains("disabled"));
    }

    #[test]
    fn anonymous_requests_can_be_limited_to_paths() {
        let config = |value: Value| serde_json::from_value::<AuthenticationConfig>(value).unwrap().anonymous;
        assert!(config(json!({})).accepts("/api"));
        assert!(!config(json!({"anonymous": {"enabled": false}})).accepts("/healthz"));
        let limited = config(json!({"anonymous": {"enabled": true, "conditions": [{"path": "/healthz"}]}}));
        assert!(limited.accepts("/healthz") && !limited.accepts("/healthz/x"));
    }
}
