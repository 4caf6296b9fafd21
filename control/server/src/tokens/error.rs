//! Reasons to refuse a bearer token. A `TokenReview` shows their messages, which are those of Kubernetes and include their
//! causes.

use api_kinds::cel::EvaluationError;
use serde_json::Value;

/// A token that no authenticator accepts. At most one of them knows it, and adds its reason.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error("invalid bearer token")]
    Unknown,
    #[error("[invalid bearer token, machines cannot join while the cluster's CAs are being rotated]")]
    JoinDuringRotation,
    #[error("[invalid bearer token, {0}]")]
    ServiceAccount(#[from] ServiceAccountError),
    #[error("[invalid bearer token, {0}]")]
    Oidc(#[from] OidcError),
}

/// A refused token of a service account.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServiceAccountError {
    #[error("go-jose/go-jose: error in cryptographic primitive")]
    Signature,
    #[error("token audiences {} is invalid for the target audiences {}", quoted(.actual), quoted(.wanted))]
    Audience { actual: Vec<String>, wanted: Vec<String> },
    #[error("service account token has expired")]
    Expired,
    #[error("service account token is not valid yet")]
    NotValidYet,
    #[error("serviceaccounts \"{name}\" not found")]
    AccountNotFound { name: String },
    #[error("service account {namespace}/{name} has been deleted")]
    AccountDeleted { namespace: String, name: String },
    #[error("service account UID ({current}) does not match claim ({claimed})")]
    AccountReplaced { current: String, claimed: String },
    #[error("service account token has been invalidated")]
    BoundObjectDeleted,
    #[error("{kind} UID ({current}) does not match service account {kind} ref claim ({claimed})")]
    BoundObjectReplaced { kind: &'static str, current: String, claimed: String },
    #[error("Token has been invalidated")]
    SecretDeleted,
    #[error(transparent)]
    SecretUnreadable(serde_json::Error),
    #[error("Token does not match server's copy")]
    SecretChanged,
    #[error(
        "the token in secret {namespace}/{secret} for service account {namespace}/{account} has been marked invalid. Use \
         tokens from the TokenRequest API or manually created secret-based tokens, or remove the '{label}' label from the \
         secret to temporarily allow use of this token"
    )]
    MarkedInvalid { namespace: String, secret: String, account: String, label: &'static str },
}

/// A refused token of an outside issuer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OidcError {
    #[error("oidc: authenticator for issuer {issuer:?} is not initialized")]
    KeysUnavailable { issuer: String },
    #[error("oidc: verify token: the issuer has no key {id:?}")]
    UnknownKey { id: String },
    #[error("oidc: verify token: failed to verify signature: failed to verify id token signature")]
    Signature,
    #[error("oidc: verify token: expected audience in {wanted:?} got {actual:?}")]
    Audience { actual: Vec<String>, wanted: Vec<String> },
    #[error("oidc: verify token: token is expired")]
    Expired,
    #[error("oidc: verify token: current time is before the nbf (not before) time")]
    NotValidYet,
    #[error("oidc: required claim {claim} not present in ID token")]
    RequiredClaimMissing { claim: String },
    #[error("oidc: required claim {claim} value does not match. Got = {actual}, want = {wanted}")]
    RequiredClaimDiffers { claim: String, actual: Value, wanted: String },
    #[error("oidc: parse claim {claim:?}: claim not present")]
    ClaimMissing { claim: String },
    #[error("oidc: parse claim {claim:?}: the value is not a string")]
    ClaimNotString { claim: String },
    #[error("oidc: parse groups claim {claim:?}: the value is not a string")]
    GroupNotString { claim: String },
    #[error("oidc: email not verified")]
    EmailNotVerified,
    #[error("oidc: the username is empty")]
    EmptyUsername,
    #[error("oidc: error evaluating {attribute} claim expression: {source}")]
    Mapping { attribute: &'static str, source: ExpressionError },
    #[error("oidc: error evaluating claim validation expression: {0}")]
    ClaimRule(#[source] ExpressionError),
    #[error("oidc: error evaluating user info validation rule: {0}")]
    UserRule(#[source] ExpressionError),
}

/// An expression in the configuration of an issuer that has no acceptable value for a token.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExpressionError {
    #[error(transparent)]
    Evaluation(#[from] EvaluationError),
    #[error("validation expression '{expression}' failed: {message}")]
    NotTrue { expression: String, message: String },
    #[error("{attribute} claim expression must return a string")]
    NotString { attribute: &'static str },
    #[error("expression must return a string or a list of strings")]
    NotStrings,
}

/// A list as Go prints it.
fn quoted(names: &[String]) -> String {
    let names: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
    format!("[{}]", names.join(" "))
}
