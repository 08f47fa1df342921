//! Parses lines of JSON into conditions and changes.
//!
//! Invariant: a field that has no meaning in its line is refused, because ignoring it would hide a mistake.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pentad_keyspace::{Batch, Expect, Expiry};
use serde_json::{Map, Value};

/// The steps of all lines, or the number of the first invalid line and the reason.
pub(super) fn batch_of(text: &[u8]) -> Result<Batch, (usize, String)> {
    let mut batch = Batch::new();
    for (line, number) in text.split(|&byte| byte == b'\n').zip(1..) {
        if !line.iter().all(u8::is_ascii_whitespace) {
            add_step(&mut batch, line).map_err(|what| (number, what))?;
        }
    }
    Ok(batch)
}

fn add_step(batch: &mut Batch, line: &[u8]) -> Result<(), String> {
    let object = match serde_json::from_slice(line) {
        Ok(Value::Object(object)) => object,
        Ok(_) => return Err("it is JSON, but not an object".to_owned()),
        Err(error) => return Err(format!("it is not JSON: {error}")),
    };
    let mut fields = Fields { object };
    if let Some(key) = fields.bytes("if")? {
        batch.when(key, fields.expect()?);
    } else if let Some(key) = fields.bytes("put")? {
        batch.put_content(key, fields.needed("value")?, fields.ttl()?);
    } else if let Some(key) = fields.bytes("delete")? {
        batch.delete(key);
    } else if let Some(prefix) = fields.bytes("delete_prefix")? {
        batch.delete_prefix(prefix);
    } else if let Some(key) = fields.bytes("increment")? {
        let by = fields.object.remove("by").map_or(Some(1), |by| by.as_i64());
        batch.increment(key, by.ok_or("\"by\" must be a 64-bit integer")?);
    } else if let Some(from) = fields.bytes("rename")? {
        batch.rename(from, fields.needed("to")?);
    } else if let Some(key) = fields.bytes("expire")? {
        batch.set_expiry(key, fields.ttl()?);
    } else {
        return Err("it has neither \"if\" nor an operation".to_owned());
    }
    match fields.object.keys().next() {
        None => Ok(()),
        Some(unknown) => Err(format!("the field {unknown:?} is not allowed here")),
    }
}

struct Fields {
    object: Map<String, Value>,
}

impl Fields {
    fn bytes(&mut self, name: &str) -> Result<Option<Vec<u8>>, String> {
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

    fn needed(&mut self, name: &str) -> Result<Vec<u8>, String> {
        self.bytes(name)?.ok_or_else(|| format!("there is no {name:?}"))
    }

    fn expect(&mut self) -> Result<Expect, String> {
        let mut expects = Vec::new();
        for (name, expect) in [("absent", Expect::Absent), ("present", Expect::Present)] {
            match self.object.remove(name) {
                None => {}
                Some(Value::Bool(true)) => expects.push(expect),
                Some(_) => return Err(format!("{name:?} can only be true")),
            }
        }
        if let Some(value) = self.bytes("value")? {
            expects.push(Expect::Value(value.into()));
        }
        if let Some(sequence) = self.object.remove("sequence") {
            let sequence = sequence.as_u64().ok_or("\"sequence\" must be an integer")?;
            expects.push(Expect::Unmodified(sequence));
        }
        match (expects.pop(), expects.is_empty()) {
            (Some(expect), true) => Ok(expect),
            _ => Err("a condition needs one of \"absent\", \"present\", \"value\", \"sequence\"".to_owned()),
        }
    }

    fn ttl(&mut self) -> Result<Expiry, String> {
        match self.object.remove("ttl") {
            None | Some(Value::Null) => Ok(Expiry::Never),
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
    use super::batch_of;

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
        let batch = batch_of(text).unwrap();
        assert_eq!((batch.steps.len(), batch.len()), (8, 6));
    }

    #[test]
    fn invalid_steps_are_refused_with_their_line() {
        for (line, word) in [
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
            let (number, what) = batch_of(format!("\n{line}").as_bytes()).unwrap_err();
            assert!(number == 2 && what.contains(word), "{line}: line {number}: {what}");
        }
    }
}
