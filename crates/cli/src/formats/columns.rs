//! Decides whether the first row of a table is a header, and finds the columns of the key and the value.
//!
//! Unless the user has said so, the row is a header if it has the names `key` and `value`, if it is that of a data
//! frame, or if the user's choice needs names. Any other row that could be a header is refused.
//!
//! | column | as chosen, or else | or else |
//! | --- | --- | --- |
//! | key | the one called `key` | the first |
//! | value | the one called `value` | the next; with a choice, the only other one |
//!
//! A first column without a name, as in the header `,city,size`, has the row numbers of a data frame, and is no
//! candidate.

use std::collections::HashSet;

use crate::formats::records::Field;
use crate::formats::{Dialect, shown};

/// The advice for an input with more than a key and a value.
pub(super) const HOW_TO_CHOOSE: &str = "--key COLUMN and --value COLUMN choose the columns, and --row-as-json \
                                        stores the whole row as the value";

/// Messages list at most this many columns.
const LISTED_MAX: usize = 12;

/// How the reader knows what the first row is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstRow {
    Entry,
    /// A header with the expected names: `key` and `value`, or those that the user has chosen.
    Named,
    /// A header by `--header`.
    Declared,
    /// A header by its nameless first column. Each row must confirm that with its number.
    Frame,
}

/// The meaning of each column of a table. Columns are counted from 0 here, and from 1 in messages.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) first_row: FirstRow,
    pub(super) key: usize,
    /// `None` if the value is the whole row.
    pub(super) value: Option<usize>,
    /// One for each column; all are empty without a header.
    pub(super) names: Vec<String>,
    /// The header has a space after each separator, as in `key, value`. That space is then no part of any field.
    pub(super) is_spaced: bool,
}

impl Layout {
    /// The layout of a table that begins with `row`. The error is a message for the user.
    pub(super) fn of(row: &[Field<'_>], dialect: &Dialect) -> Result<Self, String> {
        let choice = &dialect.choice;
        let width = row.iter().rposition(|field| !field.is_blank()).map_or(0, |last| last + 1);
        let name_of = |field: &Field<'_>| String::from_utf8_lossy(field.bytes.trim_ascii()).into_owned();
        let mut names = Vec::from_iter(row[..width].iter().map(name_of));
        let first_row = kind_of(row, &names, dialect);
        let has_header = first_row != FirstRow::Entry;
        if !has_header {
            names = vec![String::new(); row.len()];
        }
        if names.len() < 2 && !choice.row_as_json {
            names.resize(2, String::new());
        }

        let is_spaced =
            has_header && !dialect.exact && row.iter().skip(1).all(|name| name.bytes.starts_with(b" "));
        let mut layout = Self { first_row, key: 0, value: None, names, is_spaced };
        layout.choose_columns(dialect)?;

        let field = |column: usize| row.get(column).map_or(&b""[..], |field| field.bytes);
        let (key, value) = (field(layout.key), field(layout.value.unwrap_or(layout.key)));
        let has_names = is_name(key) && !key.iter().any(|byte| b":@".contains(byte)) && is_name(value);
        // The names of the members depend on the answer, so `--row-as-json` takes no risk.
        let could_be_header = (has_names && !dialect.is_numbered) || choice.row_as_json;
        if !has_header && dialect.header.is_none() && could_be_header {
            return Err(format!(
                "the row of {} may be a header or an entry; add --header or --no-header",
                shown(key)
            ));
        }
        Ok(layout)
    }

    fn choose_columns(&mut self, dialect: &Dialect) -> Result<(), String> {
        let choice = &dialect.choice;
        let find = |option: &str, chosen: &Option<String>| {
            chosen
                .as_deref()
                .map(|chosen| self.find(chosen))
                .transpose()
                .map_err(|why| format!("{option}: {why}"))
        };
        let (chosen_key, chosen_value) = (find("--key", &choice.key)?, find("--value", &choice.value)?);
        let candidates = usize::from(self.has_row_numbers())..self.names.len();
        let called = |name: &str, other: Option<usize>| {
            candidates
                .clone()
                .find(|&column| Some(column) != other && self.names[column].eq_ignore_ascii_case(name))
        };

        let named_value = chosen_value.or_else(|| called("value", chosen_key));
        let key = chosen_key.or_else(|| called("key", named_value));
        let key = key.or_else(|| candidates.clone().find(|&column| Some(column) != named_value)).unwrap_or(0);
        let mut others = candidates.clone().filter(|&column| column != key);
        let value = match (named_value, others.next(), others.next()) {
            _ if choice.row_as_json => None,
            (Some(value), ..) | (None, Some(value), None) => Some(value),
            // The reader refuses a row with data in a further column.
            (None, Some(value), Some(_)) if !choice.is_made() => Some(value),
            _ => return Err(format!("the table has {}; {HOW_TO_CHOOSE}", self.list_all())),
        };
        (self.key, self.value) = (key, value);
        Ok(())
    }

    /// The column with the number or the name `chosen`. Letter case matters only to break a tie.
    fn find(&self, chosen: &str) -> Result<usize, String> {
        if let Some(column) = column_by_number(chosen, self.names.len()) {
            return Ok(column);
        }
        let named = |is_match: &dyn Fn(&str) -> bool| {
            Vec::from_iter((0..self.names.len()).filter(|&column| is_match(&self.names[column])))
        };
        let mut found = named(&|name| name == chosen.trim());
        if found.is_empty() {
            found = named(&|name| name.to_lowercase() == chosen.trim().to_lowercase());
        }
        let quoted = shown(chosen.as_bytes());
        match found[..] {
            [column] => Ok(column),
            [first, second, ..] => Err(format!(
                "the columns {} and {} are both called {quoted}; give a number",
                first + 1,
                second + 1
            )),
            [] => Err(format!(
                "there is no column {quoted}; the first row has {}, counted from 1",
                self.list_all()
            )),
        }
    }

    /// Whether the first column may number the rows.
    pub(super) fn has_row_numbers(&self) -> bool {
        self.first_row != FirstRow::Entry && self.names.len() > 2 && self.names[0].is_empty()
    }

    /// The name of each column as a member of a JSON object. An empty or repeated name gets the number of its
    /// column: the header `a,,a` gives `a`, `column 2` and `a column 3`.
    pub(super) fn member_names(&self) -> Vec<String> {
        let mut used_names = HashSet::new();
        let distinct = |(column, name): (usize, &String)| {
            let mut name = name.clone();
            while name.is_empty() || !used_names.insert(name.clone()) {
                name = format!("{name} column {}", column + 1).trim_start().to_owned();
            }
            name
        };
        self.names.iter().enumerate().map(distinct).collect()
    }

    /// A column in a message: its name in quotes, or else its number.
    pub(super) fn label(&self, column: usize) -> String {
        match self.names.get(column) {
            Some(name) if !name.is_empty() => shown(name.as_bytes()),
            _ => (column + 1).to_string(),
        }
    }

    fn list_all(&self) -> String {
        list_columns((0..self.names.len()).map(|column| self.label(column)))
    }
}

fn kind_of(row: &[Field<'_>], names: &[String], dialect: &Dialect) -> FirstRow {
    let mut chosen = dialect.choice.key.iter().chain(&dialect.choice.value);
    let has_chosen_name = chosen.any(|column| column_by_number(column, row.len()).is_none());
    let is_frame = names.len() > 2
        && names[0].is_empty()
        && names[1..].iter().all(|name| !name.is_empty() && is_name(name.as_bytes()));
    match dialect.header {
        Some(false) => FirstRow::Entry,
        _ if has_chosen_name || has_key_and_value(row.iter().copied()) => FirstRow::Named,
        Some(true) => FirstRow::Declared,
        None if is_frame => FirstRow::Frame,
        None => FirstRow::Entry,
    }
}

/// Whether `field` could name a column, unlike a number, a date, JSON or escaped text.
fn is_name(field: &[u8]) -> bool {
    let begins_as_data =
        field.trim_ascii().first().is_some_and(|first| first.is_ascii_digit() || b"+-[{".contains(first));
    !begins_as_data && !field.contains(&b'\\')
}

/// Whether a row has the names `key` and `value`, in any letter case.
pub(super) fn has_key_and_value<'r>(fields: impl Iterator<Item = Field<'r>> + Clone) -> bool {
    let has = |name: &[u8]| fields.clone().any(|field| field.bytes.trim_ascii().eq_ignore_ascii_case(name));
    has(b"key") && has(b"value")
}

/// The column that `text` selects, if `text` is a number from 1 to `width`.
fn column_by_number(text: &str, width: usize) -> Option<usize> {
    text.parse::<usize>().ok()?.checked_sub(1).filter(|column| *column < width)
}

/// Lists columns for a message, as in `the columns "a", "b"`. An ellipsis stands for those after `LISTED_MAX`.
pub(super) fn list_columns(labels: impl Iterator<Item = String>) -> String {
    let mut labels = Vec::from_iter(labels.take(LISTED_MAX + 1));
    if let Some(surplus) = labels.get_mut(LISTED_MAX) {
        *surplus = "…".to_owned();
    }
    match &labels[..] {
        [] => "no column".to_owned(),
        [only] => format!("the column {only}"),
        _ => format!("the columns {}", labels.join(", ")),
    }
}
