//! Schemas as JSON, for those who read them in the form of OpenAPI.

use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::{AdditionalProperties, ListType, Restrictions, StructuralSchema, ValidationRule, ValueType};

impl StructuralSchema {
    /// Returns the schema as OpenAPI v3, without descriptions.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut out = Map::new();
        let mut set = |name: &str, value: Option<Value>| {
            if let Some(value) = value {
                out.insert(name.to_owned(), value);
            }
        };
        let flag = |is_set: bool| is_set.then_some(Value::Bool(true));
        set("type", type_name(self.value_type).map(Value::from));
        set("nullable", flag(self.nullable));
        set("default", self.default.as_deref().cloned());
        set("items", self.items.as_deref().map(Self::to_json));
        set("properties", (!self.properties.is_empty()).then(|| self.properties_json()));
        set(
            "additionalProperties",
            match &self.additional_properties {
                AdditionalProperties::Undeclared => None,
                AdditionalProperties::Refused => Some(false.into()),
                AdditionalProperties::Allowed => Some(true.into()),
                AdditionalProperties::Schema(schema) => Some(schema.to_json()),
            },
        );
        set("x-kubernetes-int-or-string", flag(self.value_type == ValueType::IntOrString));
        set("x-kubernetes-preserve-unknown-fields", flag(self.preserves_unknown_fields));
        set("x-kubernetes-embedded-resource", flag(self.embedded_resource));
        set("x-kubernetes-map-type", self.atomic_map.then(|| "atomic".into()));
        let (list_type, keys) = match &self.list_type {
            None => (None, None),
            Some(ListType::Atomic) => (Some("atomic"), None),
            Some(ListType::Set) => (Some("set"), None),
            Some(ListType::Map(keys)) => (Some("map"), Some(strings(keys))),
        };
        set("x-kubernetes-list-type", list_type.map(Value::from));
        set("x-kubernetes-list-map-keys", keys);
        let rules = self.rules.iter().map(rule_json).collect();
        set("x-kubernetes-validations", (!self.rules.is_empty()).then_some(rules));
        if let Some(restrictions) = &self.restrictions {
            restrictions.write(&mut out);
        }
        Value::Object(out)
    }

    fn properties_json(&self) -> Value {
        self.properties.iter().map(|(name, schema)| (name.to_string(), schema.to_json())).collect()
    }
}

impl Restrictions {
    fn write(&self, out: &mut Map<String, Value>) {
        let schemas = |schemas: &[Arc<StructuralSchema>]| -> Option<Value> {
            (!schemas.is_empty()).then(|| schemas.iter().map(|schema| schema.to_json()).collect())
        };
        let flag = |is_set: bool| is_set.then_some(Value::Bool(true));
        let keywords = [
            ("format", self.format.as_deref().map(Value::from)),
            ("pattern", self.pattern.as_deref().map(Value::from)),
            ("maxLength", self.max_length.map(Value::from)),
            ("minLength", self.min_length.map(Value::from)),
            ("maximum", self.maximum.map(number)),
            ("minimum", self.minimum.map(number)),
            ("exclusiveMaximum", flag(self.exclusive_maximum)),
            ("exclusiveMinimum", flag(self.exclusive_minimum)),
            ("multipleOf", self.multiple_of.map(number)),
            ("maxItems", self.max_items.map(Value::from)),
            ("minItems", self.min_items.map(Value::from)),
            ("maxProperties", self.max_properties.map(Value::from)),
            ("minProperties", self.min_properties.map(Value::from)),
            ("required", (!self.required.is_empty()).then(|| strings(&self.required))),
            ("enum", (!self.values.is_empty()).then(|| self.values.to_vec().into())),
            ("allOf", schemas(&self.all_of)),
            ("anyOf", schemas(&self.any_of)),
            ("oneOf", schemas(&self.one_of)),
            ("not", self.not.as_ref().map(|schema| schema.to_json())),
        ];
        out.extend(keywords.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    }
}

fn type_name(value_type: ValueType) -> Option<&'static str> {
    match value_type {
        ValueType::Any | ValueType::IntOrString => None,
        ValueType::Object => Some("object"),
        ValueType::Array => Some("array"),
        ValueType::String => Some("string"),
        ValueType::Integer => Some("integer"),
        ValueType::Number => Some("number"),
        ValueType::Boolean => Some("boolean"),
    }
}

/// Whole numbers have no fraction.
fn number(number: f64) -> Value {
    let text = number.to_string();
    text.parse::<i64>().map_or_else(|_| number.into(), Value::from)
}

fn strings(texts: &[Arc<str>]) -> Value {
    texts.iter().map(|text| &**text).collect()
}

fn rule_json(rule: &ValidationRule) -> Value {
    let texts = [
        ("rule", &rule.rule),
        ("message", &rule.message),
        ("messageExpression", &rule.message_expression),
        ("reason", &rule.reason),
        ("fieldPath", &rule.field_path),
    ];
    let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
    let mut out: Value = texts.map(|(name, text)| (name.to_owned(), Value::from(&**text))).collect();
    if rule.optional_old_self {
        out["optionalOldSelf"] = json!(true);
    }
    out
}
