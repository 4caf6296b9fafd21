//! Expressions (CEL) in the configuration of an issuer: the attributes of a user that they make of claims, and the
//! conditions that claims and users must meet.

use api::requester::Extra;
use api_kinds::cel::{Bindings, CostBudget, Environment, Program, ReturnType};
use serde_json::{Value, json};

use super::config_error::{JwtConfigError, MappingError};
use super::error::{ExpressionError, OidcError};
use super::issuers::{ClaimMappings, JwtConfig};

/// Variables, each with its type: the claims of a token, or the user that they describe.
const CLAIMS: (&str, &str) = ("claims", "map(string, any)");
const USER: (&str, &str) = ("user", "kubernetes.UserInfo");

/// The compiled expressions of an issuer.
#[derive(Debug)]
pub(super) struct ClaimExpressions {
    username: Option<Program>,
    groups: Option<Program>,
    uid: Option<Program>,
    /// Further attributes of the user, by name.
    extra: Vec<(String, Program)>,
    claim_conditions: Vec<Condition>,
    user_conditions: Vec<Condition>,
}

/// An expression that must be true.
#[derive(Debug)]
struct Condition {
    program: Program,
    expression: String,
    message: String,
}

impl ClaimExpressions {
    /// Compiles the expressions.
    ///
    /// # Errors
    /// The first problem, with the field that causes it.
    pub(super) fn compile(config: &JwtConfig) -> Result<Self, JwtConfigError> {
        let ClaimMappings { username, groups, uid, extra } = &config.claim_mappings;
        let mapping = |field: &str, expression: &str| {
            let field = format!("claimMappings.{field}");
            (!expression.is_empty()).then(|| compile(&field, expression, CLAIMS, ReturnType::Any)).transpose()
        };
        let mut extra_programs = Vec::new();
        for (index, attribute) in extra.iter().enumerate() {
            let field = format!("claimMappings.extra[{index}].valueExpression");
            let program = compile(&field, &attribute.value_expression, CLAIMS, ReturnType::Any)?;
            extra_programs.push((attribute.key.clone(), program));
        }
        let mut claim_conditions = Vec::new();
        for (index, rule) in config.claim_validation_rules.iter().enumerate().filter(|(_, rule)| rule.claim.is_empty())
        {
            let field = format!("claimValidationRules[{index}].expression");
            claim_conditions.push(Condition::compile(&field, &rule.expression, &rule.message, CLAIMS)?);
        }
        let mut user_conditions = Vec::new();
        for (index, rule) in config.user_validation_rules.iter().enumerate() {
            let field = format!("userValidationRules[{index}].expression");
            user_conditions.push(Condition::compile(&field, &rule.expression, &rule.message, USER)?);
        }
        let expressions = Self {
            username: mapping("username.expression", &username.expression)?,
            groups: mapping("groups.expression", groups.as_ref().map_or("", |groups| &groups.expression))?,
            uid: mapping("uid.expression", uid.as_ref().map_or("", |uid| &uid.expression))?,
            extra: extra_programs,
            claim_conditions,
            user_conditions,
        };
        expressions.check_email()?;
        Ok(expressions)
    }

    /// Refuses names from addresses that nobody has verified: somebody else's would be enough to become that user.
    fn check_email(&self) -> Result<(), MappingError> {
        let uses = |program: &Program, claim: &str| program.uses_field(CLAIMS.0, claim);
        let conditions = self.claim_conditions.iter().map(|condition| &condition.program);
        let mut others = self.username.iter().chain(self.extra.iter().map(|(_, program)| program)).chain(conditions);
        if self.username.as_ref().is_some_and(|username| uses(username, "email"))
            && !others.any(|program| uses(program, "email_verified"))
        {
            return Err(MappingError::UnverifiedEmail);
        }
        Ok(())
    }

    /// The user's name; `None` if it is the value of a claim.
    pub(super) fn username(&self, claims: &Value) -> Result<Option<String>, OidcError> {
        self.username.as_ref().map(|program| text(program, claims, "username")).transpose()
    }

    /// The user's uid; `None` if it is the value of a claim, or there is none.
    pub(super) fn uid(&self, claims: &Value) -> Result<Option<String>, OidcError> {
        self.uid.as_ref().map(|program| text(program, claims, "uid")).transpose()
    }

    /// The user's groups; `None` if they are the values of a claim, or there are none.
    pub(super) fn groups(&self, claims: &Value) -> Result<Option<Vec<String>>, OidcError> {
        self.groups.as_ref().map(|program| texts(program, claims, "group")).transpose()
    }

    /// Further attributes of the user.
    pub(super) fn extra(&self, claims: &Value) -> Result<Extra, OidcError> {
        let mut extra = Extra::new();
        for (key, program) in &self.extra {
            let values = texts(program, claims, "extra")?;
            if !values.is_empty() {
                extra.insert(key.clone(), values);
            }
        }
        Ok(extra)
    }

    /// Refuses claims that do not meet all conditions.
    pub(super) fn check_claims(&self, claims: &Value) -> Result<(), OidcError> {
        self.claim_conditions
            .iter()
            .try_for_each(|condition| condition.check(CLAIMS.0, claims))
            .map_err(OidcError::ClaimRule)
    }

    /// Refuses a user, given as `UserInfo`, who does not meet all conditions.
    pub(super) fn check_user(&self, info: &Value) -> Result<(), OidcError> {
        if self.user_conditions.is_empty() {
            return Ok(());
        }
        // Expressions may read every field.
        let mut user = json!({"username": "", "uid": "", "groups": [], "extra": {}});
        for (field, value) in info.as_object().into_iter().flatten() {
            user[field] = value.clone();
        }
        self.user_conditions
            .iter()
            .try_for_each(|condition| condition.check(USER.0, &user))
            .map_err(OidcError::UserRule)
    }
}

impl Condition {
    fn compile(
        field: &str,
        expression: &str,
        message: &str,
        variable: (&'static str, &'static str),
    ) -> Result<Self, JwtConfigError> {
        let program = compile(field, expression, variable, ReturnType::Bool)?;
        Ok(Self { program, expression: expression.to_owned(), message: message.to_owned() })
    }

    fn check(&self, variable: &str, value: &Value) -> Result<(), ExpressionError> {
        match evaluate(&self.program, variable, value)? {
            Value::Bool(true) => Ok(()),
            _ => Err(ExpressionError::NotTrue { expression: self.expression.clone(), message: self.message.clone() }),
        }
    }
}

fn compile(
    field: &str,
    expression: &str,
    variable: (&'static str, &'static str),
    return_type: ReturnType,
) -> Result<Program, JwtConfigError> {
    if expression.trim().is_empty() {
        return Err(JwtConfigError::EmptyExpression { field: field.to_owned(), variable: variable.0 });
    }
    let program = Program::compile(expression, &Environment::new(&[variable], return_type));
    program.map_err(|errors| JwtConfigError::InvalidExpression { field: field.to_owned(), errors })
}

fn evaluate(program: &Program, variable: &str, value: &Value) -> Result<Value, ExpressionError> {
    let mut budget = CostBudget::new(CostBudget::VALIDATION);
    Ok(program.evaluate(&Bindings::new().with(variable, Some(value)), &mut budget)?)
}

/// The value of an expression that must be a text.
fn text(program: &Program, claims: &Value, attribute: &'static str) -> Result<String, OidcError> {
    let value = evaluate(program, CLAIMS.0, claims);
    let value = value.and_then(|value| match value {
        Value::String(text) => Ok(text),
        _ => Err(ExpressionError::NotString { attribute }),
    });
    value.map_err(|source| OidcError::Mapping { attribute, source })
}

/// The value of an expression that is a text or a list of texts. Empty ones do not count.
fn texts(program: &Program, claims: &Value, attribute: &'static str) -> Result<Vec<String>, OidcError> {
    let failed = |source| OidcError::Mapping { attribute, source };
    let values = match evaluate(program, CLAIMS.0, claims).map_err(failed)? {
        Value::Null => Vec::new(),
        Value::Array(values) => values,
        one => vec![one],
    };
    let texts = values.into_iter().map(|value| match value {
        Value::String(text) => Ok(text),
        _ => Err(failed(ExpressionError::NotStrings)),
    });
    texts.filter(|text| text.as_ref().map_or(true, |text| !text.is_empty())).collect()
}
