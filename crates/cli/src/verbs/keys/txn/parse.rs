//! Parses the lines of `txn` into steps of a batch. Each line is a JSON object with one condition or one change:
//!
//! ```text
//! {"if": "lock", "absent": true}
//! {"put": "lock", "value": "mine", "ttl": "90s"}
//! ```
//!
//! One field names the kind of the step, and holds its key. The parser removes each field from the object as
//! it reads it, so any field that is left at the end has no meaning in that line.
//!
//! Invariant: such a field is refused, because ignoring it would hide a mistake.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pentad_keyspace::{Batch, Expect, Expiry};
use serde_json::{Map, Value};

/// Parses one line, and adds its condition or change to the `batch`.
pub(super) fn add_step(batch: &mut Batch, line: &[u8]) -> Result<(), String> {
    let object = match serde_json::from_slice(line) {
        Ok(Value::Object(object)) => object,
        Ok(_) => return Err("it is JSON, but not an object".to_owned()),
        Err(error) => return Err(format!("it is not JSON: {error}")),
    };
    let mut fields = Fields { object };
    if let Some(key) = fields.take_bytes("if")? {
        batch.when(key, fields.take_condition()?);
    } else if let Some(key) = fields.take_bytes("put")? {
        batch.put_content(key, fields.take_required_bytes("value")?, fields.take_ttl()?);
    } else if let Some(key) = fields.take_bytes("delete")? {
        batch.delete(key);
    } else if let Some(prefix) = fields.take_bytes("delete_prefix")? {
        batch.delete_prefix(prefix);
    } else if let Some(key) = fields.take_bytes("increment")? {
        batch.increment_expiring(key, fields.take_increment()?, fields.take_ttl()?);
    } else if let Some(from) = fields.take_bytes("rename")? {
        batch.rename(from, fields.take_required_bytes("to")?);
    } else if let Some(key) = fields.take_bytes("expire")? {
        batch.set_expiry(key, fields.take_ttl()?);
    } else {
        return Err("it has neither \"if\" nor an operation".to_owned());
    }
    match fields.object.keys().next() {
        None => Ok(()),
        Some(unknown) => Err(format!("the field {unknown:?} is not allowed here")),
    }
}

/// The fields of a line that were not read yet.
struct Fields {
    object: Map<String, Value>,
}

impl Fields {
    /// Takes a key or a value: either text in the field `name`, or any bytes in the field `name_base64`.
    fn take_bytes(&mut self, name: &str) -> Result<Option<Vec<u8>>, String> {
        let encoded_name = format!("{name}_base64");
        match (self.object.remove(name), self.object.remove(&encoded_name)) {
            (None, None) => Ok(None),
            (Some(Value::String(text)), None) => Ok(Some(text.into_bytes())),
            (None, Some(Value::String(text))) => match STANDARD.decode(text) {
                Ok(bytes) => Ok(Some(bytes)),
                Err(error) => Err(format!("{encoded_name:?} is not base64: {error}")),
            },
            (Some(_), Some(_)) => Err(format!("there are both {name:?} and {encoded_name:?}")),
            (Some(_), None) => Err(format!("{name:?} must be a string")),
            (None, Some(_)) => Err(format!("{encoded_name:?} must be a string")),
        }
    }

    fn take_required_bytes(&mut self, name: &str) -> Result<Vec<u8>, String> {
        self.take_bytes(name)?.ok_or_else(|| format!("there is no {name:?}"))
    }

    /// Takes the state that an `if` expects of its key. The line must name exactly one such state.
    fn take_condition(&mut self) -> Result<Expect, String> {
        let mut conditions = Vec::new();
        for (name, condition) in [("absent", Expect::Absent), ("present", Expect::Present)] {
            match self.object.remove(name) {
                None => {}
                Some(Value::Bool(true)) => conditions.push(condition),
                Some(_) => return Err(format!("{name:?} can only be true")),
            }
        }
        if let Some(value) = self.take_bytes("value")? {
            conditions.push(Expect::Value(value.into()));
        }
        if let Some(sequence) = self.object.remove("sequence") {
            let sequence = sequence.as_u64().ok_or("\"sequence\" must be an integer")?;
            conditions.push(Expect::Unmodified(sequence));
        }
        if conditions.len() != 1 {
            return Err(
                "a condition needs one of \"absent\", \"present\", \"value\", \"sequence\"".to_owned()
            );
        }
        Ok(conditions.remove(0))
    }

    /// Takes the amount of an increment, which is 1 without the field `by`.
    fn take_increment(&mut self) -> Result<i64, String> {
        let Some(by) = self.object.remove("by") else { return Ok(1) };
        by.as_i64().ok_or_else(|| "\"by\" must be a 64-bit integer".to_owned())
    }

    /// Takes the time to live. Without one, the key never expires.
    fn take_ttl(&mut self) -> Result<Expiry, String> {
        match self.object.remove("ttl") {
            None | Some(Value::Null) => Ok(Expiry::Never),
            Some(Value::String(text)) if text == "keep" => Ok(Expiry::Keep),
            Some(Value::String(text)) => match humantime::parse_duration(&text) {
                Ok(time) => Ok(Expiry::After(time)),
                Err(error) => Err(format!("\"ttl\": {error}; write 90s, 15m, 1h 30m, 7d")),
            },
            Some(_) => Err("\"ttl\" must be a string such as \"90s\"".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use pentad_keyspace::{Expiry, Step};

    use super::super::read::{Limits, batch_of};
    use crate::formats::RowError;

    #[test]
    fn every_kind_of_line_is_one_operation_or_condition() {
        let text = br#"
            {"if": "a", "absent": true}
            {"if": "a", "value": "1"}
            {"put": "b", "value_base64": "/w==", "ttl": "1h 30m"}
            {"delete": "c"}

            {"delete_prefix_base64": "/w=="}
            {"increment": "n", "by": -2}
            {"rename": "d", "to": "e"}
            {"expire": "f"}
        "#;
        let batch = batch_of(&text[..], Limits::COMMIT).unwrap();
        // The steps are two conditions and six operations, and `len` counts only the operations.
        assert_eq!(batch.steps.len(), 8);
        assert_eq!(batch.len(), 6);
    }

    #[test]
    fn a_put_can_keep_its_deadline_and_an_increment_can_give_one() {
        let text = br#"
            {"put": "a", "value": "1", "ttl": "keep"}
            {"increment": "n", "ttl": "1h"}
        "#;
        let steps = batch_of(&text[..], Limits::COMMIT).unwrap().steps;
        std::assert_matches!(steps[0], Step::Put { expiry: Expiry::Keep, .. }, "{steps:?}");
        std::assert_matches!(steps[1], Step::Increment { expiry: Expiry::After(_), .. }, "{steps:?}");
    }

    #[test]
    fn invalid_steps_are_refused_with_their_line() {
        for (line, expected) in [
            ("[]", "not an object"),
            ("{", "not JSON"),
            ("{}", "neither"),
            ("{\"if\": \"a\"}", "a condition needs one"),
            ("{\"if\": \"a\", \"absent\": true, \"value\": \"1\"}", "a condition needs one"),
            ("{\"if\": \"a\", \"absent\": false}", "can only be true"),
            ("{\"put\": \"a\"}", "no \"value\""),
            ("{\"put\": \"a\", \"value\": 1}", "must be a string"),
            ("{\"put\": \"a\", \"value\": \"1\", \"tll\": \"1s\"}", "\"tll\" is not allowed"),
            ("{\"put\": \"a\", \"value\": \"1\", \"ttl\": \"soon\"}", "write 90s"),
            ("{\"delete\": \"a\", \"put\": \"b\", \"value\": \"1\"}", "\"delete\" is not allowed"),
            ("{\"delete_base64\": \"*\"}", "not base64"),
            ("{\"increment\": \"a\", \"by\": 1.5}", "64-bit integer"),
        ] {
            // A blank line comes first, so the error must name line 2.
            let error = batch_of(format!("\n{line}").as_bytes(), Limits::COMMIT).unwrap_err();
            let RowError::Malformed { line: number, what } = error else { panic!("{error:?}") };
            assert!(number == 2 && what.contains(expected), "{line}: line {number}: {what}");
        }
    }
}
