//! Reads the settings of `serve` from a TOML file.
//!
//! The name of a setting is its key in the file. Each value is converted to the text that it would have on
//! the command line, where clap checks it later:
//!
//! ```text
//! snapshot-bytes = 1_000      --snapshot-bytes=1000
//! join = ["a:1", "b:2"]       --join=a:1,b:2
//! insecure = true             --insecure             (a switch)
//! ```
//!
//! Each setting keeps its line number, so that an error can point to it.

use std::path::Path;

use pentad_client::security::read_short_text;
use toml::de::{DeTable, DeValue};

use super::known::{Schema, Setting};
use crate::error::{Failure, Result};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FileSetting {
    pub(super) name: String,
    /// The value for the command line. It is empty for a switch that is on, and `None` for one that is off.
    pub(super) value: Option<String>,
    /// The line in the file, counted from 1.
    pub(super) line: usize,
}

/// Reads the file at `path`.
///
/// # Errors
///
/// [`Failure::Usage`], with the line, for invalid TOML, an unknown setting, or a value of the wrong type.
pub(super) fn read(path: &Path, schema: &Schema) -> Result<Vec<FileSetting>> {
    let text = read_short_text(path).map_err(|error| Failure::io("read", path, error))?;
    parse(&text, schema)
        .map_err(|(line, why)| Failure::Usage(format!("{}, line {line}: {why}", path.display())))
}

/// The error is a line number and a message.
fn parse(text: &str, schema: &Schema) -> std::result::Result<Vec<FileSetting>, (usize, String)> {
    let line_of = |offset: usize| 1 + text.as_bytes()[..offset].iter().filter(|byte| **byte == b'\n').count();
    let table = DeTable::parse(text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start.min(text.len()));
        (line_of(offset), error.message().to_owned())
    })?;
    let mut settings = Vec::new();
    for (key, value) in table.get_ref() {
        let line = line_of(key.span().start);
        let setting = schema.find(key.get_ref()).map_err(|why| (line, why))?;
        let value = value_of(setting, value.get_ref()).map_err(|why| (line, why))?;
        settings.push(FileSetting { name: setting.name.clone(), value, line });
    }
    Ok(settings)
}

/// The value as it would be on the command line.
fn value_of(setting: &Setting, value: &DeValue<'_>) -> std::result::Result<Option<String>, String> {
    let name = &setting.name;
    match value {
        DeValue::Boolean(is_on) if setting.is_switch => Ok(is_on.then(String::new)),
        _ if setting.is_switch => Err(format!("`{name}` must be true or false")),
        DeValue::Array(values) if setting.is_list => {
            let elements: Option<Vec<String>> = values.iter().map(|value| scalar(value.get_ref())).collect();
            // On the command line, a comma within an element would split that element.
            let has_comma = |element: &String| element.contains(',');
            match elements {
                Some(elements) if !elements.iter().any(has_comma) => Ok(Some(elements.join(","))),
                _ => Err(format!("`{name}` must be a list of strings without commas")),
            }
        }
        value => {
            let expected_type =
                if setting.is_list { "a string or a list of strings" } else { "a string or an integer" };
            scalar(value).map(Some).ok_or_else(|| format!("`{name}` must be {expected_type}"))
        }
    }
}

/// The text of a string, or an integer in decimal digits; `None` for any other value.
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
        let settings = parse(text, &Schema::new())?;
        Ok(settings.into_iter().map(|setting| (setting.name, setting.value, setting.line)).collect())
    }

    #[test]
    fn values_become_what_the_command_line_has() {
        let text = "# A node.\nstore = \"/var/lib/pentad\"\njoin = [\"a:1\", \"b:2\"]\n\n\
            snapshot-bytes = 268_435_456\ninsecure = true\nlearner = false\n";
        let mut settings = parsed(text).unwrap();
        settings.sort_by_key(|&(_, _, line)| line);
        let some = |value: &str| Some(value.to_owned());
        assert_eq!(
            settings,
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
            let (error_line, message) = parsed(text).unwrap_err();
            assert!(error_line == line && message.starts_with(why), "{text}: {error_line}: {message}");
        }
    }
}
