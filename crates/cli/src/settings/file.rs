//! Settings from a TOML file, with their lines.

use std::fs;
use std::path::Path;

use toml::de::{DeTable, DeValue};

use super::known::{Schema, Setting};
use crate::error::{Failure, Result};

/// A setting in the file. The value is the option's value on the command line, or `None` for a switch that is
/// off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Given {
    pub(super) name: String,
    pub(super) value: Option<String>,
    pub(super) line: usize,
}

/// Reads the file at `path`.
///
/// # Errors
///
/// [`Failure::Usage`], with the line, for invalid TOML, an unknown setting, or a value of the wrong type.
pub(super) fn read(path: &Path, schema: &Schema) -> Result<Vec<Given>> {
    let text = fs::read_to_string(path).map_err(|error| Failure::io("read", path, error))?;
    parse(&text, schema)
        .map_err(|(line, why)| Failure::Usage(format!("{}, line {line}: {why}", path.display())))
}

fn parse(text: &str, schema: &Schema) -> std::result::Result<Vec<Given>, (usize, String)> {
    let line_of = |offset: usize| 1 + text.as_bytes()[..offset].iter().filter(|byte| **byte == b'\n').count();
    let table = DeTable::parse(text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start.min(text.len()));
        (line_of(offset), error.message().to_owned())
    })?;
    let mut given = Vec::new();
    for (key, value) in table.get_ref() {
        let line = line_of(key.span().start);
        let setting = schema.find(key.get_ref()).map_err(|why| (line, why))?;
        let value = value_of(setting, value.get_ref()).map_err(|why| (line, why))?;
        given.push(Given { name: setting.name.clone(), value, line });
    }
    Ok(given)
}

/// The value as it would be on the command line.
fn value_of(setting: &Setting, value: &DeValue<'_>) -> std::result::Result<Option<String>, String> {
    let name = &setting.name;
    match value {
        DeValue::Boolean(is_on) if setting.is_switch => Ok(is_on.then(String::new)),
        _ if setting.is_switch => Err(format!("`{name}` must be true or false")),
        DeValue::Array(values) if setting.is_list => {
            let values: Option<Vec<String>> = values.iter().map(|value| scalar(value.get_ref())).collect();
            let values = values.filter(|values| !values.iter().any(|value| value.contains(',')));
            values
                .map(|values| Some(values.join(",")))
                .ok_or_else(|| format!("`{name}` must be a list of strings without commas"))
        }
        value => {
            let wanted =
                if setting.is_list { "a string or a list of strings" } else { "a string or an integer" };
            scalar(value).map(Some).ok_or_else(|| format!("`{name}` must be {wanted}"))
        }
    }
}

fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => {
            i128::from_str_radix(number.as_str(), number.radix()).ok().map(|number| number.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Name, value and line.
    type Row = (String, Option<String>, usize);

    fn parsed(text: &str) -> std::result::Result<Vec<Row>, (usize, String)> {
        let given = parse(text, &Schema::new())?;
        Ok(given.into_iter().map(|given| (given.name, given.value, given.line)).collect())
    }

    #[test]
    fn values_become_what_the_command_line_has() {
        let text = "# A node.\nstore = \"/var/lib/pentad\"\njoin = [\"a:1\", \"b:2\"]\n\nsnapshot-bytes = 268_435_456\n\
            insecure = true\nlearner = false\n";
        let mut given = parsed(text).unwrap();
        given.sort_by_key(|given| given.2);
        let some = |value: &str| Some(value.to_owned());
        assert_eq!(
            given,
            [
                ("store".to_owned(), some("/var/lib/pentad"), 2),
                ("join".to_owned(), some("a:1,b:2"), 3),
                ("snapshot-bytes".to_owned(), some("268435456"), 5),
                ("insecure".to_owned(), some(""), 6),
                ("learner".to_owned(), None, 7),
            ]
        );
    }

    #[test]
    fn f24_an_invalid_setting_is_refused_with_its_line() {
        for (text, line, why) in [
            ("\nlisten = \"a\"\nlisen = \"b\"\n", 3, "there is no setting `lisen`; did you mean `listen`?"),
            ("[serve]\nlisten = \"a\"\n", 1, "there is no setting `serve`"),
            ("listen = 1.5\n", 1, "`listen` must be a string or an integer"),
            ("insecure = \"yes\"\n", 1, "`insecure` must be true or false"),
            ("join = [[\"a\"]]\n", 1, "`join` must be a list of strings without commas"),
            ("store = \"a\"\nlisten = \n", 2, ""),
        ] {
            let (at, said) = parsed(text).unwrap_err();
            assert!(at == line && said.starts_with(why), "{text}: {at}: {said}");
        }
    }
}
