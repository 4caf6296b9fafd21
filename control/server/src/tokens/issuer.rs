//! An outside issuer: verifies its tokens and reads users from their claims.

use std::sync::Arc;

use api::requester::{CREDENTIAL_ID, Requester};
use seam::Seam;
use serde_json::Value;

use super::LEEWAY_SECONDS;
use super::claim_expressions::ClaimExpressions;
use super::config_error::JwtConfigError;
use super::error::OidcError;
use super::issuer_keys::IssuerKeys;
use super::issuers::{JwtConfig, PrefixedClaimOrExpression};
use super::jwt::Token;
use crate::identity::AUTHENTICATED;

/// An outside issuer.
#[derive(Debug)]
pub(super) struct Issuer {
    config: JwtConfig,
    expressions: ClaimExpressions,
    keys: Arc<IssuerKeys>,
}

impl Issuer {
    /// An issuer, whose keys are fetched with its first token.
    pub(super) fn of(config: &JwtConfig) -> Result<Self, JwtConfigError> {
        let keys = IssuerKeys::of(&config.issuer).map_err(JwtConfigError::CertificateAuthority)?;
        Ok(Self { config: config.clone(), expressions: ClaimExpressions::compile(config)?, keys: Arc::new(keys) })
    }

    /// URL that the issuer's tokens name.
    pub(super) fn url(&self) -> &str {
        &self.config.issuer.url
    }

    /// The user of a token of this issuer.
    ///
    /// # Errors
    /// The reason to refuse it.
    pub(super) async fn authenticate(&self, token: &Token<'_>, seam: &Seam) -> Result<Requester, OidcError> {
        let claims = self.keys.verify(token, seam).await?;
        self.user(claims, seam.now().as_second())
    }

    /// The user that verified claims describe.
    fn user(&self, claims: &Value, now: i64) -> Result<Requester, OidcError> {
        self.check(claims, now)?;
        let (mappings, expressions) = (&self.config.claim_mappings, &self.expressions);
        let name = match expressions.username(claims)? {
            Some(name) => name,
            None => username(claims, &mappings.username)?,
        };
        if name.is_empty() {
            return Err(OidcError::EmptyUsername);
        }
        let mut groups = match (expressions.groups(claims)?, &mappings.groups) {
            (Some(groups), _) => groups,
            (None, Some(groups)) => user_groups(claims, groups)?,
            (None, None) => Vec::new(),
        };
        let uid = match (expressions.uid(claims)?, &mappings.uid) {
            (Some(uid), _) => uid,
            (None, Some(uid)) => text(claims, &uid.claim)?.to_owned(),
            (None, None) => String::new(),
        };
        let mut extra = expressions.extra(claims)?;
        if let Some(id) = claims["jti"].as_str().filter(|id| !id.is_empty()) {
            extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")]);
        }
        let user = |groups: &[String]| {
            let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
            Requester::new(&name, &groups).with(&uid, extra.clone())
        };
        expressions.check_user(&user(&groups).user_info())?;
        groups.push(AUTHENTICATED.to_owned());
        Ok(user(&groups))
    }

    /// Checks audience, times and required claims.
    fn check(&self, claims: &Value, now: i64) -> Result<(), OidcError> {
        let audiences = match &claims["aud"] {
            Value::Array(all) => all.iter().filter_map(Value::as_str).collect(),
            other => other.as_str().into_iter().collect::<Vec<_>>(),
        };
        let wanted = &self.config.issuer.audiences;
        if !wanted.iter().any(|wanted| audiences.contains(&wanted.as_str())) {
            let actual = audiences.into_iter().map(str::to_owned).collect();
            return Err(OidcError::Audience { actual, wanted: wanted.clone() });
        }
        let time = |name: &str| claims[name].as_f64();
        if time("exp").is_none_or(|end| end <= now as f64) {
            return Err(OidcError::Expired);
        }
        if time("nbf").is_some_and(|start| start > (now + LEEWAY_SECONDS) as f64) {
            return Err(OidcError::NotValidYet);
        }
        for rule in self.config.claim_validation_rules.iter().filter(|rule| !rule.claim.is_empty()) {
            let (name, wanted) = (&rule.claim, &rule.required_value);
            let Some(value) = claims.get(name) else {
                return Err(OidcError::RequiredClaimMissing { claim: name.clone() });
            };
            if value.as_str() != Some(wanted) {
                return Err(OidcError::RequiredClaimDiffers {
                    claim: name.clone(),
                    actual: value.clone(),
                    wanted: wanted.clone(),
                });
            }
        }
        self.expressions.check_claims(claims)
    }
}

/// The text of a claim.
fn text<'a>(claims: &'a Value, name: &str) -> Result<&'a str, OidcError> {
    let value = claims.get(name).ok_or_else(|| OidcError::ClaimMissing { claim: name.to_owned() })?;
    value.as_str().ok_or_else(|| OidcError::ClaimNotString { claim: name.to_owned() })
}

fn username(claims: &Value, mapping: &PrefixedClaimOrExpression) -> Result<String, OidcError> {
    let name = text(claims, &mapping.claim)?;
    // Somebody else's address would otherwise be enough to become that user.
    if mapping.claim == "email" && claims.get("email_verified").is_some_and(|verified| verified != true) {
        return Err(OidcError::EmailNotVerified);
    }
    Ok(with_prefix(mapping, name))
}

fn with_prefix(mapping: &PrefixedClaimOrExpression, name: &str) -> String {
    format!("{}{name}", mapping.prefix.as_deref().unwrap_or_default())
}

/// The groups of a claim, which holds one or a list. A token without the claim has none.
fn user_groups(claims: &Value, mapping: &PrefixedClaimOrExpression) -> Result<Vec<String>, OidcError> {
    let values = match claims.get(&mapping.claim) {
        None | Some(Value::Null) => &[],
        Some(Value::Array(values)) => values.as_slice(),
        Some(one) => std::slice::from_ref(one),
    };
    let group = |value: &Value| {
        let name = value.as_str().ok_or_else(|| OidcError::GroupNotString { claim: mapping.claim.clone() })?;
        Ok(with_prefix(mapping, name))
    };
    values.iter().map(group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const NOW: i64 = 1_800_000_000;

    fn issuer(mappings: &Value, rules: &Value) -> Issuer {
        let issuer = json!({"url": "https://login.example.com", "audiences": ["kubectl"]});
        let config = json!({"issuer": issuer, "claimMappings": mappings, "claimValidationRules": rules});
        Issuer::of(&serde_json::from_value(config).unwrap()).unwrap()
    }

    fn claims(more: &Value) -> Value {
        let mut claims = json!({"aud": "kubectl", "exp": NOW + 60, "sub": "jane"});
        claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        claims
    }

    #[test]
    fn claims_become_a_user_with_prefixes() {
        let mappings = json!({"username": {"claim": "sub", "prefix": "login:"},
            "groups": {"claim": "roles", "prefix": "login:"}, "uid": {"claim": "id"}});
        let issuer = issuer(&mappings, &json!([]));
        let user = issuer.user(&claims(&json!({"roles": ["a", "b"], "id": "7", "jti": "x"})), NOW).unwrap();
        let expected = json!({"username": "login:jane", "uid": "7", "groups": ["login:a", "login:b", "system:authenticated"],
            "extra": {"authentication.kubernetes.io/credential-id": ["JTI=x"]}});
        assert_eq!(user.user_info(), expected);
        let user = issuer.user(&claims(&json!({"roles": "a", "id": "7"})), NOW).unwrap();
        assert_eq!(user.user_info()["groups"], json!(["login:a", "system:authenticated"]));
    }

    #[test]
    fn a_token_for_others_or_another_time_or_without_required_claims_is_refused() {
        let mappings = json!({"username": {"claim": "email", "prefix": ""}});
        let issuer = issuer(&mappings, &json!([{"claim": "hd", "requiredValue": "example.com"}]));
        let check = |more: Value, expected: &str| {
            let mut all = claims(&json!({"email": "jane@example.com", "hd": "example.com"}));
            all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            let outcome = issuer.user(&all, NOW).map(|user| user.user.to_string());
            let text = outcome.unwrap_or_else(|error| error.to_string());
            assert!(text.contains(expected), "{text}");
        };
        check(json!({}), "jane@example.com");
        check(json!({"aud": ["other"]}), "expected audience in [\"kubectl\"] got [\"other\"]");
        check(json!({"exp": NOW}), "token is expired");
        check(json!({"exp": null}), "token is expired");
        check(json!({"nbf": NOW + 100}), "before the nbf");
        check(json!({"hd": "example.org"}), "required claim hd value does not match");
        check(json!({"email_verified": false}), "email not verified");
        check(json!({"email_verified": "true"}), "email not verified");
        check(json!({"email": 7}), "the value is not a string");
    }

    #[test]
    fn expressions_make_and_check_a_user() {
        let config = json!({
            "issuer": {"url": "https://login.example.com", "audiences": ["kubectl"]},
            "claimValidationRules": [{"expression": "claims.exp - claims.iat <= 3600", "message": "too long"}],
            "claimMappings": {
                "username": {"expression": "'login:' + claims.sub"},
                "groups": {"expression": "claims.?roles.orValue([]).map(role, 'role:' + role)"},
                "uid": {"expression": "claims.id"},
                "extra": [{"key": "example.com/team", "valueExpression": "[claims.team]"},
                    {"key": "example.com/none", "valueExpression": "''"}],
            },
            "userValidationRules": [
                {"expression": "user.groups.all(group, group != 'role:root')", "message": "no root"}],
        });
        let issuer = Issuer::of(&serde_json::from_value(config).unwrap()).unwrap();
        let user = |more: Value| issuer.user(&claims(&more), NOW).map(|user| user.user_info());
        let made = user(json!({"iat": NOW, "id": "7", "roles": ["dev"], "team": "a"})).unwrap();
        let expected = json!({"username": "login:jane", "uid": "7", "groups": ["role:dev", "system:authenticated"],
            "extra": {"example.com/team": ["a"]}});
        assert_eq!(made, expected);
        let refusal = |more| user(more).unwrap_err().to_string();
        let long = refusal(json!({"iat": NOW - 7200, "id": "7", "team": "a"}));
        assert!(long.ends_with("'claims.exp - claims.iat <= 3600' failed: too long"), "{long}");
        assert!(refusal(json!({"iat": NOW, "id": "7", "team": "a", "roles": ["root"]})).ends_with("failed: no root"));
        assert!(refusal(json!({"iat": NOW, "id": 7})).contains("uid claim expression must return a string"));
        assert!(refusal(json!({"iat": NOW})).contains("no such key: id"));
    }
}
