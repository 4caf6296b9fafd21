//! Merge rules of the schema, at one position of an object.

use std::borrow::Cow;
use std::sync::LazyLock;

use api::schema::{Field, ListType, MapType, Scalar, Shape, Type, TypeDefinition};
use serde_json::{Map, Value};

use super::PathElement;
use super::custom_schema::CustomSchema;

/// Key fields that default to a value when they are absent. Only for these does Kubernetes' schema declare a default;
/// other required strings and numbers read as empty and zero.
const KEY_DEFAULTS: &[(&str, &str, &str)] =
    &[("io.k8s.api.core.v1.ContainerPort", "protocol", "TCP"), ("io.k8s.api.core.v1.ServicePort", "protocol", "TCP")];

static NULL: Value = Value::Null;
static EMPTY: LazyLock<Value> = LazyLock::new(|| Value::Object(Map::new()));

/// The type of a value and the way it is merged.
#[derive(Clone, Copy, Debug)]
pub(super) enum MergeSchema<'a> {
    /// An object with declared fields.
    Struct { ty: Type, atomic: bool },
    /// A map with string keys.
    Map { value: &'static Shape, atomic: bool },
    /// A list.
    List { item: &'static Shape, identity: ItemIdentity },
    /// A single value.
    Scalar(Scalar),
    /// Untyped: objects are merged, lists are atomic.
    Deduced,
    /// Untyped and atomic.
    Opaque,
    /// A part of a custom resource.
    Custom(CustomSchema<'a>),
}

/// The way items of a list are identified.
#[derive(Clone, Copy, Debug)]
pub(super) enum ItemIdentity {
    /// Not at all: the list is atomic.
    Atomic,
    /// By their value.
    Set,
    /// By the values of these fields.
    Keys(&'static [&'static str]),
}

/// The form in which a value is merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueForm {
    Scalar,
    List,
    Map,
}

impl ValueForm {
    /// The form of an untyped value.
    pub(super) fn of(value: &Value) -> Self {
        match value {
            Value::Object(_) | Value::Null => Self::Map,
            Value::Array(_) => Self::List,
            Value::Bool(_) | Value::Number(_) | Value::String(_) => Self::Scalar,
        }
    }
}

impl MergeSchema<'_> {
    /// The schema of a whole object. Without a type it is untyped.
    pub(super) fn root(ty: Option<Type>) -> Self {
        ty.map_or(Self::Deduced, |ty| Self::Struct { ty, atomic: false })
    }

    /// Returns the form of a value here. Null fits everywhere; untyped, it counts as an object.
    pub(super) fn form(self, value: &Value) -> ValueForm {
        match (self, value) {
            (Self::Custom(schema), value) => schema.form(value),
            (Self::Struct { .. } | Self::Map { .. }, _) => ValueForm::Map,
            (Self::List { .. }, _) => ValueForm::List,
            (Self::Scalar(_), _) => ValueForm::Scalar,
            (Self::Deduced | Self::Opaque, value) => ValueForm::of(value),
        }
    }

    /// Whether a value of that form is owned as a whole.
    pub(super) fn is_leaf(self, form: ValueForm) -> bool {
        match self {
            Self::Struct { atomic, .. } | Self::Map { atomic, .. } => atomic,
            Self::List { identity: how, .. } => matches!(how, ItemIdentity::Atomic),
            Self::Scalar(_) | Self::Opaque => true,
            Self::Deduced => form != ValueForm::Map,
            Self::Custom(schema) => schema.is_leaf(form),
        }
    }

    /// The schema of a field or entry; `None` for a field that the type does not have.
    pub(super) fn field(self, name: &str) -> Option<Self> {
        match self {
            Self::Struct { ty, .. } => ty.field(name).map(Self::of_field),
            Self::Map { value, .. } => Some(Self::of_shape(value)),
            Self::Deduced => Some(Self::Deduced),
            Self::Opaque => Some(Self::Opaque),
            Self::Custom(schema) => schema.field(name),
            Self::List { .. } | Self::Scalar(_) => None,
        }
    }

    /// The schema of a field or entry, and its name for a path. A field that the type does not have cannot be stored; if there
    /// is one anyway, it is untyped.
    pub(super) fn named_field(self, name: &str) -> (Self, Cow<'static, str>) {
        if let Self::Struct { ty, .. } = self
            && let Some(field) = ty.field(name)
        {
            return (Self::of_field(field), field.name.into());
        }
        (self.field(name).unwrap_or(Self::Deduced), name.to_owned().into())
    }

    /// Whether the type declares the field, rather than it being an entry of a map.
    pub(super) fn declares(self, name: &str) -> bool {
        match self {
            Self::Struct { ty, .. } => ty.field(name).is_some(),
            Self::Custom(schema) => schema.declares(name),
            _ => false,
        }
    }

    /// The schema of a list's items.
    pub(super) fn item(self) -> Self {
        match self {
            Self::List { item, .. } => Self::of_shape(item),
            Self::Custom(schema) => schema.item(),
            _ => Self::Opaque,
        }
    }

    /// Whether the items of this list are identified by something other than their position.
    pub(super) fn identifies_items(self) -> bool {
        match self {
            Self::List { identity, .. } => !matches!(identity, ItemIdentity::Atomic),
            Self::Custom(schema) => !schema.is_leaf(ValueForm::List),
            _ => false,
        }
    }

    /// The type of a single value, if it is declared.
    pub(super) fn scalar(self) -> Option<Scalar> {
        match self {
            Self::Scalar(scalar) => Some(scalar),
            Self::Custom(schema) => schema.scalar(),
            _ => None,
        }
    }

    /// Returns the value that an absent field implies when its parent exists: Go always has structs that are held by
    /// value, and required fields, even if they are empty. Kubernetes compares Go values, so these count as present.
    pub(super) fn implied_value(self, name: &str) -> Option<&'static Value> {
        let Self::Struct { ty, .. } = self else { return None };
        let field = ty.field(name)?;
        let by_value = field.number.as_ref().is_some_and(|number| !number.pointer);
        match &field.shape {
            Shape::Type(ty) if matches!(ty.definition(), TypeDefinition::Struct(_)) => by_value.then_some(&*EMPTY),
            _ => (field.required && by_value).then_some(&NULL),
        }
    }

    /// Returns the path element of an item of this list.
    ///
    /// # Errors
    /// If the item cannot be identified.
    pub(super) fn path_element(self, item: &Value) -> Result<PathElement, String> {
        match self {
            Self::List { identity: ItemIdentity::Keys(keys), .. } => self.item().keyed_element(keys, item),
            Self::List { identity: ItemIdentity::Set, .. } => value_element(item),
            Self::Custom(schema) if self.identifies_items() => match schema.keys() {
                Some(keys) => self.item().keyed_element(&keys, item),
                None => value_element(item),
            },
            _ => Err("invalid indexing of non-associative list".into()),
        }
    }

    fn keyed_element(self, keys: &[&str], item: &Value) -> Result<PathElement, String> {
        let fields = match item {
            Value::Object(fields) => fields,
            Value::Null => return Err("associative list with keys may not have a null element".into()),
            _ => return Err("associative list with keys may not have non-map elements".into()),
        };
        let mut values = Vec::with_capacity(keys.len());
        for key in keys {
            if let Some(value) = fields.get(*key).cloned().or_else(|| self.key_default(key)) {
                values.push(((*key).to_owned(), value));
            }
        }
        if values.is_empty() {
            let names: Vec<_> = keys.iter().map(|key| format!("{key:?}")).collect();
            return Err(format!(
                "associative list with keys has an element that omits all key fields [{}] (and doesn't have default \
                 values for any key fields)",
                names.join(" ")
            ));
        }
        Ok(PathElement::keys(values))
    }

    fn key_default(self, key: &str) -> Option<Value> {
        let ty = match self {
            Self::Struct { ty, .. } => ty,
            Self::Custom(schema) => return schema.default_of(key),
            _ => return None,
        };
        if let Some((_, _, value)) = KEY_DEFAULTS.iter().find(|(name, field, _)| *name == ty.name() && *field == key) {
            return Some((*value).into());
        }
        match ty.field(key).filter(|field| field.required)?.shape.scalar()? {
            Scalar::String => Some("".into()),
            Scalar::Int32 | Scalar::Int64 => Some(0.into()),
            _ => None,
        }
    }

    fn of_field(field: &'static Field) -> Self {
        match (&field.shape, field.map) {
            (Shape::Type(ty), Some(map)) if !ty.fields().is_empty() => {
                Self::Struct { ty: *ty, atomic: map == MapType::Atomic }
            }
            (Shape::Map(value), map) => Self::Map { value, atomic: map == Some(MapType::Atomic) },
            (Shape::List(item), _) => Self::List { item, identity: ItemIdentity::of(field) },
            (shape, _) => Self::of_shape(shape),
        }
    }

    fn of_shape(shape: &'static Shape) -> Self {
        match shape {
            Shape::Map(value) => Self::Map { value, atomic: false },
            Shape::List(item) => Self::List { item, identity: ItemIdentity::Atomic },
            Shape::Scalar(_) | Shape::Type(_) => match (shape.scalar(), shape) {
                (Some(Scalar::Any), _) => Self::Deduced,
                (Some(Scalar::Object), _) => Self::Opaque,
                (Some(scalar), _) => Self::Scalar(scalar),
                (None, Shape::Type(ty)) if !ty.fields().is_empty() => {
                    Self::Struct { ty: *ty, atomic: ty.map_type() == Some(MapType::Atomic) }
                }
                (None, _) => Self::Deduced,
            },
        }
    }
}

/// Returns the path element of an item of a set.
fn value_element(item: &Value) -> Result<PathElement, String> {
    match item {
        Value::Object(_) => Err("associative list without keys has an element that's a map type".into()),
        Value::Array(_) => Err("not supported: associative list with lists as elements".into()),
        Value::Null => Err("associative list without keys has an element that's an explicit null".into()),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => Ok(PathElement::value(item)),
    }
}

impl ItemIdentity {
    /// A list without a declared type is merged as in a strategic merge patch.
    fn of(field: &'static Field) -> Self {
        match &field.list {
            Some(ListType::Atomic) => Self::Atomic,
            Some(ListType::Set) => Self::Set,
            Some(ListType::Map(keys)) => Self::Keys(keys),
            None if field.strategy.merge => match field.merge_key.as_slice() {
                [] => Self::Set,
                keys => Self::Keys(keys),
            },
            None => Self::Atomic,
        }
    }
}
