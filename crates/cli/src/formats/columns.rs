//! Finds the columns of a table that hold the key and the value.
//!
//! Invariant: the user or a header with `key` and `value` decides. Any other choice among more than two
//! columns gets a note, and so does every column that is left out.

use std::collections::HashSet;

use crate::formats::Dialect;
use crate::formats::records::Field;
use crate::formats::rows::shown;
use crate::formats::table::columns;

/// The advice for an input whose keys and values cannot be found.
pub(crate) const HOW_TO_CHOOSE: &str = "--key COLUMN and --value COLUMN choose the columns, and --row-as-json \
                                        stores the whole row as the value";

/// Messages list at most this many columns.
pub(crate) const LISTED_MAX: usize = 12;

/// The columns that the user chose, by name or number.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choice {
    pub(crate) key: Option<String>,
    pub(crate) value: Option<String>,
    /// The value is the whole row, as a JSON object.
    pub(crate) row_as_json: bool,
}

impl Choice {
    /// Whether the user chose anything.
    pub(crate) fn is_made(&self) -> bool {
        self.key.is_some() || self.value.is_some() || self.row_as_json
    }
}

/// The meaning of each column of a table. Columns are counted from 0 here, and from 1 in messages.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) key: usize,
    /// `None` if the value is the whole row.
    pub(crate) value: Option<usize>,
    /// The number of columns. Fields beyond them must be blank.
    pub(crate) width: usize,
    /// The names in the header; `None` without a header.
    pub(crate) names: Option<Vec<String>>,
    /// The header has a space after its separator, so every row has one too.
    pub(crate) is_spaced: bool,
    /// The first column was taken for the row numbers of a data frame, which every row must confirm.
    pub(crate) is_numbered: bool,
    /// Neither the user nor the header selected the columns.
    is_guessed: bool,
}

/// The columns of the key and the value, and how certain that selection is.
struct Selection {
    key: usize,
    /// `None` if the value is the whole row.
    value: Option<usize>,
    is_guessed: bool,
    is_numbered: bool,
}

impl Selection {
    /// The key is in the first column, and the value in the second.
    const FIRST_TWO: Self = Self { key: 0, value: Some(1), is_guessed: false, is_numbered: false };
}

impl Layout {
    /// The layout of a table with the row `first` at its top.
    ///
    /// The key and the value are in the columns that the user chose, or else in the columns that a header calls `key` and
    /// `value`, or else in the first two columns. A data frame with the header `,city,size` has row numbers in its first
    /// column, so `city` is the key and `size` is the value.
    pub(crate) fn of(first: &[Field<'_>], dialect: Dialect, choice: &Choice) -> Result<Self, String> {
        let text = |field: &Field<'_>| String::from_utf8_lossy(field.bytes.trim_ascii()).into_owned();
        let mut names: Vec<_> = first.iter().map(text).collect();
        let named_columns = if dialect.text || choice.is_made() {
            columns(first.iter().copied())
        } else {
            first.iter().map(|field| field.bytes).eq([&b"key"[..], b"value"]).then_some([0, 1])
        };
        let is_frame = dialect.text && named_columns.is_none() && is_frame_header(first);
        let mut wanted = [&choice.key, &choice.value].into_iter().flatten();
        let needs_header = choice.row_as_json || wanted.any(|column| position(column, &names).is_none());
        let has_header = dialect.header.unwrap_or(named_columns.is_some() || is_frame || needs_header);

        let Selection { key, value, is_guessed, is_numbered } = if choice.is_made() {
            chosen_columns(choice, &names, has_header)?
        } else if !has_header {
            Selection::FIRST_TWO
        } else if let Some([key, value]) = named_columns {
            Selection { key, value: Some(value), ..Selection::FIRST_TWO }
        } else if is_frame {
            frame_columns(&names)?
        } else {
            let has_more_columns = first.iter().skip(2).any(|name| !name.is_blank());
            Selection { is_guessed: has_more_columns, ..Selection::FIRST_TWO }
        };

        let width = if has_header {
            first.iter().rposition(|name| !name.is_blank()).map_or(0, |last| last + 1)
        } else if choice.is_made() {
            first.len()
        } else {
            0
        };
        let width = width.max(key + 1).max(value.map_or(0, |value| value + 1));
        names.resize(width, String::new());
        let is_spaced = dialect.text
            && has_header
            && (named_columns.is_some() || choice.is_made() || width > 2)
            && first.iter().skip(1).all(|name| name.bytes.starts_with(b" "));
        Ok(Self { key, value, width, names: has_header.then_some(names), is_spaced, is_numbered, is_guessed })
    }

    /// The name of each column as a field of a JSON object. A column without a name of its own gets its number.
    pub(crate) fn field_names(&self) -> Vec<String> {
        let mut taken = HashSet::new();
        let unique = |column: usize| {
            let mut name = self.name(column).to_owned();
            while name.is_empty() || !taken.insert(name.clone()) {
                name = format!("{name} column {}", column + 1).trim_start().to_owned();
            }
            name
        };
        (0..self.width).map(unique).collect()
    }

    /// The columns that are neither key nor value.
    pub(crate) fn left_out(&self) -> Option<String> {
        let value = self.value?;
        let others = (0..self.width).filter(|column| ![self.key, value].contains(column));
        listed(others.map(|column| label(column, self.name(column))))
    }

    /// A note on a choice that the user may have meant differently.
    pub(crate) fn note(&self, choice: &Choice) -> Option<String> {
        let describe = |column| format!("column {}", label(column, self.name(column)));
        let value = self.value.map_or("the whole row".to_owned(), describe);
        let taken = format!("the key is {} and the value is {value}", describe(self.key));
        let is_one_of =
            |column, words: &[&str]| words.iter().any(|word| self.name(column).eq_ignore_ascii_case(word));
        let is_also_a_name = |wanted: &String| {
            let names = self.names.as_deref().unwrap_or_default();
            position(wanted, names).is_some_and(|column| names[column] != *wanted && names.contains(wanted))
        };
        if !choice.is_made()
            && let Some(value) = self.value
            && (is_one_of(value, &["key", "id"]) || is_one_of(self.key, &["value", "val"]))
        {
            let key = self.key + 1;
            let value = value + 1;
            Some(format!("{taken}; if they are swapped, use --key {value} --value {key}"))
        } else if [&choice.key, &choice.value].into_iter().flatten().any(is_also_a_name) {
            Some(format!(
                "{taken}: a number selects a column by position, from 1, even if a column has that number \
                 as its name"
            ))
        } else {
            let header = if self.names.is_some() { "the first row is the header, " } else { "" };
            self.is_guessed.then(|| format!("{header}{taken}; --key and --value choose others"))
        }
    }

    fn name(&self, column: usize) -> &str {
        self.names.as_ref().map_or("", |names| &names[column])
    }
}

/// Whether a row is a header as pandas and R write it: a nameless index, then the names.
pub(crate) fn is_frame_header(first: &[Field<'_>]) -> bool {
    let [index, names @ ..] = first else { return false };
    // In a row of two, `""` is the empty key of an entry.
    let names_min = if index.quoted { 2 } else { 1 };
    index.bytes.is_empty() && names.len() >= names_min && names.iter().all(|name| !name.is_blank())
}

/// Guesses the columns of a data frame, whose first column is its nameless index.
fn frame_columns(names: &[String]) -> Result<Selection, String> {
    match names.len() {
        ..=2 => Ok(Selection { is_guessed: true, ..Selection::FIRST_TWO }),
        3 => Ok(Selection { key: 1, value: Some(2), is_guessed: true, is_numbered: true }),
        _ => Err(format!("the table has {}; {HOW_TO_CHOOSE}", all_listed(names))),
    }
}

/// Finds the columns that the user chose, and completes a partial choice.
///
/// Without `--key`, the key is in the column called `key`, or else in the first free column, which counts as a guess.
/// Without `--value`, the value is in the column called `value`, or else in the only free column.
fn chosen_columns(choice: &Choice, names: &[String], has_header: bool) -> Result<Selection, String> {
    let find = |option: &str, wanted: &Option<String>| {
        let found = wanted.as_deref().map(|wanted| find(wanted, names, has_header));
        found.transpose().map_err(|problem| format!("{option}: {problem}"))
    };
    let key = find("--key", &choice.key)?;
    let value = find("--value", &choice.value)?;
    let called = |name: &str, taken: Option<usize>| {
        let found = names.iter().position(|other| other.eq_ignore_ascii_case(name));
        found.filter(|column| has_header && Some(*column) != taken)
    };
    // A nameless column under a header is the index of a data frame.
    let free = |taken: Option<usize>| {
        (0..names.len())
            .filter(move |column| Some(*column) != taken && !(has_header && names[*column].is_empty()))
    };
    let key = key.or_else(|| called("key", value));
    let is_guessed = key.is_none();
    let key = key.or_else(|| free(value).next()).unwrap_or(0);
    if choice.row_as_json {
        return Ok(Selection { key, value: None, is_guessed, is_numbered: false });
    }
    let only = || if free(Some(key)).count() == 1 { free(Some(key)).next() } else { None };
    match value.or_else(|| called("value", Some(key))).or_else(only) {
        Some(value) => Ok(Selection { key, value: Some(value), is_guessed, is_numbered: false }),
        None => Err(format!(
            "the table has {}; choose the value with --value COLUMN, or store the whole row with --row-as-json",
            all_listed(names)
        )),
    }
}

/// The column with this number, if the table has it.
fn position(wanted: &str, names: &[String]) -> Option<usize> {
    wanted.parse::<usize>().ok()?.checked_sub(1).filter(|column| *column < names.len())
}

/// The column with this number or name. Letter case matters only to break a tie.
fn find(wanted: &str, names: &[String], has_header: bool) -> Result<usize, String> {
    if let Some(column) = position(wanted, names) {
        return Ok(column);
    }
    let matching = |fold: fn(&str) -> String| -> Vec<usize> {
        (0..names.len()).filter(|column| has_header && fold(&names[*column]) == fold(wanted.trim())).collect()
    };
    let exact = matching(str::to_owned);
    let found = if exact.is_empty() { matching(str::to_lowercase) } else { exact };
    let wanted = shown(wanted.as_bytes());
    match found[..] {
        [column] => Ok(column),
        [one, other, ..] => {
            Err(format!("the columns {} and {} are both called {wanted}; give a number", one + 1, other + 1))
        }
        [] if has_header => Err(format!(
            "there is no column {wanted}; the header must be the first row, which has {}, counted from 1",
            all_listed(names)
        )),
        [] => Err(format!(
            "there is no column {wanted}; without a header, give a number from 1 to {}",
            names.len()
        )),
    }
}

/// A column in a message: its name, or else its number.
fn label(column: usize, name: &str) -> String {
    if name.is_empty() { (column + 1).to_string() } else { shown(name.as_bytes()) }
}

fn all_listed(names: &[String]) -> String {
    listed(names.iter().enumerate().map(|(column, name)| label(column, name))).unwrap_or_default()
}

/// "the columns …", or `None` without any.
pub(crate) fn listed(labels: impl Iterator<Item = String>) -> Option<String> {
    let mut labels: Vec<_> = labels.take(LISTED_MAX + 1).collect();
    if let Some(beyond) = labels.get_mut(LISTED_MAX) {
        "…".clone_into(beyond);
    }
    let columns = if labels.len() == 1 { "the column" } else { "the columns" };
    (!labels.is_empty()).then(|| format!("{columns} {}", labels.join(", ")))
}
