//! Translates the JSON body of a resolution to the words of `CONFLICT RESOLVE`. The body has the shape in which `GET` shows a version.
//!
//! ```text
//!   {"version":"7"}                                         PICK 7
//!   {"type":"hash","value":{"a":"1"},"expires_ms":null}     PERSIST HASH a 1
//!   {"type":"none"}                                         DEL
//! ```
//!
//! Lives here: this translation. Not here: the paths (`routes`), JSON of answers (`json`), the command (`types::conflict`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

/// The words after the versions; `None` for a body that is no resolution.
pub(super) fn words(body: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut fields: Map<String, Value> = serde_json::from_slice(body).ok()?;
    let mut words: Vec<Vec<u8>> = match fields.remove("expires_ms") {
        None => Vec::new(),
        Some(Value::Null) => vec!["persist".into()],
        Some(ms) => vec!["pxat".into(), ms.as_u64()?.to_string().into()],
    };
    let (version, kind, value) = (fields.remove("version"), fields.remove("type"), fields.remove("value"));
    match (kind.as_ref().map(Value::as_str), value.unwrap_or_default()) {
        // A misspelt field would lose a part of the resolution.
        _ if !fields.is_empty() => return None,
        (None, Value::Null) => words.extend(["pick".into(), text(&version?)?]),
        (Some(Some("none")), Value::Null) => words.push("del".into()),
        (Some(Some("string")), value) => words.extend(["string".into(), text(&value)?]),
        (Some(Some("hash")), Value::Object(fields)) => {
            words.push("hash".into());
            for (name, value) in &fields {
                let name = name.strip_prefix("base64:").map_or(Ok(name.as_bytes().into()), |name| STANDARD.decode(name));
                words.extend([name.ok()?, text(value)?]);
            }
        }
        (Some(Some(kind @ ("list" | "set"))), Value::Array(elements)) => {
            words.push(kind.into());
            words.extend(elements.iter().map(text).collect::<Option<Vec<_>>>()?);
        }
        (Some(Some("zset")), Value::Array(pairs)) => {
            words.push("zset".into());
            for pair in &pairs {
                let [member, score] = pair.as_array()?.as_slice() else { return None };
                words.extend([text(score)?, text(member)?]);
            }
        }
        _ => return None,
    }
    Some(words)
}

/// The bytes of a string, a number, or `{"base64":..}`.
fn text(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.as_bytes().into()),
        Value::Number(number) => Some(number.to_string().into()),
        Value::Object(fields) if fields.len() == 1 => STANDARD.decode(fields.get("base64")?.as_str()?).ok(),
        _ => None,
    }
}
