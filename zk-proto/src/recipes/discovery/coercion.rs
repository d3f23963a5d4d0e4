//! Converts the values of a service instance's JSON to the types of its fields, as Curator's
//! clients do.
//!
//! Curator uses Jackson, which accepts a number where it expects a string, and vice versa.

use serde_json::Value;

use super::{ServiceType, UriSpec};

/// Returns the converted value, or `None` to leave the value as it is.
type Conversion = fn(&Value) -> Option<Value>;

const INSTANCE: &[(&str, Conversion)] = &[
    ("name", text),
    ("id", text),
    ("address", text),
    ("port", integer),
    ("sslPort", integer),
    ("registrationTimeUTC", integer),
    ("serviceType", service_type),
    ("uriSpec", uri_spec),
    ("enabled", flag),
];

const URI_PART: &[(&str, Conversion)] = &[("value", text), ("variable", flag)];

/// Returns the instance with converted values. Leaves those that cannot be converted as they are.
pub(super) fn coerce(mut instance: Value) -> Value {
    convert(&mut instance, INSTANCE);
    if let Some(Value::Array(parts)) = instance.pointer_mut("/uriSpec/parts") {
        parts.iter_mut().for_each(|part| convert(part, URI_PART));
    }
    instance
}

/// Converts the `fields` of a JSON object. Removes null fields first, so they get their defaults.
fn convert(object: &mut Value, fields: &[(&str, Conversion)]) {
    let Value::Object(object) = object else { return };
    object.retain(|_, value| !value.is_null());
    for (name, conversion) in fields {
        if let Some(converted) = object.get(*name).and_then(conversion) {
            object.insert((*name).to_string(), converted);
        }
    }
}

fn text(value: &Value) -> Option<Value> {
    (value.is_number() || value.is_boolean()).then(|| value.to_string().into())
}

/// Converts `"80"` and `80.5` to `80`, and `""` and `"null"` to null.
fn integer(value: &Value) -> Option<Value> {
    match value.as_str().map(str::trim) {
        Some("" | "null") => Some(Value::Null),
        Some(text) => text.parse::<i64>().ok().map(Value::from),
        None => value.as_i64().or_else(|| Some(value.as_f64()? as i64)).map(Value::from),
    }
}

/// Converts a string such as `"TRUE"` to a boolean. Any integer but 0 is true.
fn flag(value: &Value) -> Option<Value> {
    match value.as_str().map(str::trim) {
        Some("" | "null") => Some(false.into()),
        Some(text) => text.to_ascii_lowercase().parse::<bool>().ok().map(Value::from),
        None => Some((value.as_i64()? != 0).into()),
    }
}

/// Converts the index of a constant in Curator's enum to its name.
fn service_type(value: &Value) -> Option<Value> {
    use ServiceType::{Dynamic, DynamicSequential, Permanent, Static};
    let index = usize::try_from(value.as_u64()?).ok()?;
    serde_json::to_value([Dynamic, Static, Permanent, DynamicSequential].get(index)?).ok()
}

/// Parses a URI template that is given as a string.
fn uri_spec(value: &Value) -> Option<Value> {
    serde_json::to_value(value.as_str()?.parse::<UriSpec>().ok()?).ok()
}
