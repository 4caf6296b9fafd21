//! Errors in the configuration of authentication. Each message begins with the field, and includes its causes.

use super::issuers::ISSUERS_MAX;
use super::own_issuer::IssuerSettingError;
use crate::remote_tls::TlsConfigError;

/// An invalid [`AuthenticationConfig`](super::AuthenticationConfig). The message names the field and a remedy.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct AuthenticationConfigError(pub(super) SettingError);

/// An invalid setting of authentication.
#[derive(Debug, thiserror::Error)]
pub(super) enum SettingError {
    #[error("anonymous.conditions: anonymous requests are disabled: remove the conditions, or set enabled: true")]
    AnonymousConditions,
    #[error("serviceAccountAlgorithms: list ES256, RS256, or each of them once")]
    Algorithms,
    #[error(transparent)]
    OwnIssuer(#[from] IssuerSettingError),
    #[error("jwt: {0} issuers are configured, but the maximum is {ISSUERS_MAX}")]
    TooManyIssuers(usize),
    #[error("jwt[{index}].{source}")]
    Jwt { index: usize, source: JwtConfigError },
}

/// An invalid entry of `jwt`.
#[derive(Debug, thiserror::Error)]
pub(super) enum JwtConfigError {
    #[error("issuer.{field}: {why}")]
    InvalidUrl { field: &'static str, why: &'static str },
    #[error("issuer.url: {0} is the URL of another issuer, or of this cluster's own tokens")]
    RepeatedUrl(String),
    #[error("issuer.discoveryURL: it is the same as url: leave it out")]
    RedundantDiscoveryUrl,
    #[error("issuer.certificateAuthority: {0}")]
    CertificateAuthority(#[source] TlsConfigError),
    #[error("issuer.audiences: name at least one audience, such as the client ID of kubectl")]
    NoAudience,
    #[error("issuer.audienceMatchPolicy: several audiences need MatchAny")]
    NoMatchPolicy,
    #[error("issuer.audienceMatchPolicy: unsupported value {0}: the only supported value is MatchAny")]
    UnknownMatchPolicy(String),
    #[error("claimMappings.{0}")]
    Mapping(#[from] MappingError),
    #[error("claimValidationRules[{index}]: specify either claim and requiredValue, or expression and message")]
    ClaimRule { index: usize },
    #[error("{field}: specify an expression that uses {variable}")]
    EmptyExpression { field: String, variable: &'static str },
    #[error("{field}: {}", .errors.join("\n"))]
    InvalidExpression { field: String, errors: Vec<String> },
}

/// An invalid field of `claimMappings`.
#[derive(Debug, thiserror::Error)]
pub(super) enum MappingError {
    #[error("username: name a claim, such as sub, or specify an expression")]
    NoUsername,
    #[error(
        "username.expression: it uses claims.email: also check claims.email_verified, such as with the \
         claimValidationRules expression claims.?email_verified.orValue(true) == true"
    )]
    UnverifiedEmail,
    #[error("{field}.claim: name a claim, such as sub")]
    NoClaim { field: &'static str },
    #[error("{field}: specify either a claim or an expression")]
    ClaimAndExpression { field: &'static str },
    #[error("{field}.prefix: a claim needs a prefix, which may be empty")]
    NoPrefix { field: &'static str },
    #[error("{field}.prefix: put the prefix into the expression")]
    PrefixAndExpression { field: &'static str },
    #[error("extra[{index}].key: {key}: {why}")]
    ExtraKey { index: usize, key: String, why: &'static str },
}
