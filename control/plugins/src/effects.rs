//! Effects of admission components on the object of a request.

use api::plugins::ReviewAnswer;
use api_wire::limits::{self, LENGTH_MAX};
use api_wire::patch::{OPERATIONS_MAX, pointer};
use plugin_protocol::admission::{Annotation, Effect, Field};
use serde_json::Value;

use crate::reply_error::ReplyError;

/// Characters of a pointer that a message shows.
const POINTER_SHOWN_MAX: usize = 200;

/// Applies effects in order. They have the limits of a client's JSON patch.
///
/// # Errors
/// One of them is not possible, or they exceed a limit.
pub(crate) fn apply(effects: Vec<Effect>, object: &Value) -> Result<ReviewAnswer, ReplyError> {
    if effects.len() > OPERATIONS_MAX {
        return Err(ReplyError::TooManyEffects(effects.len()));
    }
    let bytes: usize = effects.iter().map(length).sum();
    if bytes > LENGTH_MAX {
        return Err(ReplyError::TooLong("effects", bytes));
    }

    let mut answer = ReviewAnswer::default();
    for effect in effects {
        match effect {
            Effect::Refuse(why) => answer.refusal = answer.refusal.or(Some(why)),
            Effect::Warn(warning) => answer.warnings.push(warning),
            Effect::Annotate(Annotation { key, value }) => answer.annotations.push((key, value)),
            Effect::SetText(Field { pointer, value }) => {
                set(answer.changed.get_or_insert_with(|| object.clone()), &pointer, value.into())?;
            }
            Effect::SetJson(Field { pointer, value }) => {
                let value = serde_json::from_str(&value).map_err(|source| ReplyError::FieldNotJson {
                    pointer: pointer.clone(),
                    value,
                    source,
                })?;
                set(answer.changed.get_or_insert_with(|| object.clone()), &pointer, value)?;
            }
            Effect::Remove(field) => pointer::remove(answer.changed.get_or_insert_with(|| object.clone()), &field),
        }
    }

    if let Some(changed) = &answer.changed {
        limits::check(changed, object).map_err(|status| ReplyError::ChangeRefused(status.into()))?;
    }
    Ok(answer)
}

/// Length of an effect in bytes.
fn length(effect: &Effect) -> usize {
    match effect {
        Effect::Refuse(text) | Effect::Warn(text) | Effect::Remove(text) => text.len(),
        Effect::Annotate(Annotation { key, value }) => key.len() + value.len(),
        Effect::SetText(Field { pointer, value }) | Effect::SetJson(Field { pointer, value }) => {
            pointer.len() + value.len()
        }
    }
}

fn set(object: &mut Value, field: &str, value: Value) -> Result<(), ReplyError> {
    let shown = &field[..field.floor_char_boundary(POINTER_SHOWN_MAX)];
    pointer::set(object, field, value).map_err(|why| ReplyError::SetField(shown.to_owned(), why))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn field(pointer: &str, value: &str) -> Field {
        Field { pointer: pointer.to_owned(), value: value.to_owned() }
    }

    #[test]
    fn values_are_set_and_removed_by_pointer() {
        let object = json!({"metadata": {"name": "a"}, "spec": {"list": [1, 2], "old": true}});
        let effects = vec![
            Effect::SetText(field("/metadata/labels/example.com~1team", "a \"b\"")),
            Effect::SetJson(field("/spec/list/-", "{\"three\": 3}")),
            Effect::SetJson(field("/spec/list/0", "0")),
            Effect::Remove("/spec/old".to_owned()),
            Effect::Remove("/spec/none/at/all".to_owned()),
            Effect::Warn("careful".to_owned()),
        ];
        let answer = apply(effects, &object).unwrap();
        let metadata = json!({"name": "a", "labels": {"example.com/team": "a \"b\""}});
        let changed = json!({"metadata": metadata, "spec": {"list": [0, 2, {"three": 3}]}});
        assert_eq!(
            answer,
            ReviewAnswer { changed: Some(changed), warnings: vec!["careful".into()], ..ReviewAnswer::default() }
        );
    }

    #[test]
    fn effects_have_the_limits_of_a_request() {
        let deep = |levels| Effect::SetText(field(&"/a".repeat(levels), ""));
        assert!(apply(vec![deep(limits::DEPTH_MAX)], &json!({})).is_ok());

        let half = "x".repeat(LENGTH_MAX / 2);
        for (effects, why) in [
            (vec![deep(100_000)], "more than 115 levels deep"),
            (vec![Effect::SetJson(field(&"/a".repeat(114), "[[1]]"))], "more than 115 levels deep"),
            (vec![Effect::Warn(String::new()); OPERATIONS_MAX + 1], "10001 effects"),
            (vec![Effect::Warn(half.clone()); 3], "effects of 4718592 bytes"),
            (vec![Effect::SetText(field("/b", &half))], "its change is refused"),
        ] {
            let error = apply(effects, &json!({"large": half})).unwrap_err().to_string();
            assert!(error.contains(why) && error.len() < 300, "{error}");
        }
    }

    #[test]
    fn an_impossible_effect_is_named() {
        let object = json!({"name": "a", "list": []});
        for (effect, message) in [
            (Effect::SetText(field("name", "b")), "it sets \"name\", which is not a JSON pointer to a field"),
            (
                Effect::SetText(field("/name/x", "b")),
                "it sets \"/name/x\", but a parent of that field is neither an object nor a list",
            ),
            (Effect::SetText(field("/list/7", "b")), "it sets \"/list/7\", which is beyond the end of a list"),
            (
                Effect::SetJson(field("/list", "b")),
                "it sets /list to \"b\", which is not valid JSON: expected value at line 1 column 1",
            ),
        ] {
            assert_eq!(apply(vec![effect], &object).unwrap_err().to_string(), message);
        }
    }
}
