//! Finds the columns of a table that hold the key and the value, for the import of csv and tsv.
//!
//! The reader passes the first row to `Layout::of`. That function decides whether the row is a header, and
//! then takes the first rule that applies:
//!
//! | case | key and value |
//! | --- | --- |
//! | `--key`, `--value` or `--row-as-json` is given | as chosen; `chosen_columns` fills in the rest |
//! | there is no header | the first two columns |
//! | the header has the names `key` and `value` | those columns |
//! | the header is that of a data frame | see `frame_columns` |
//! | any other header | the first two columns |
//!
//! The first column of a data frame is an index without a name, as in the header `,city,size`. `dialect.text`
//! is set unless the user has given `--exact`, and allows such guesses.
//!
//! The first row is a header if `--header` says so. Without `--header` and `--no-header`, it is a header if
//! it has the names `key` and `value`, if it is that of a data frame, or if the user's choice needs names:
//! `--row-as-json`, or a `--key` or `--value` that is not the number of a column.
//!
//! A *note* is a remark that the import prints for the user. Invariant: a choice among more than two columns
//! gets a note, unless the user or a header with `key` and `value` has made it. Every column that is left out
//! gets a note too.

use std::collections::HashSet;

use crate::formats::Dialect;
use crate::formats::records::Field;
use crate::formats::rows::shown;
use crate::formats::table;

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

    /// The values of `--key` and `--value`, as far as they were given.
    fn columns(&self) -> impl Iterator<Item = &String> {
        self.key.iter().chain(&self.value)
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
    /// The header has a space after each separator, as in `key, value`. The reader then removes the leading
    /// spaces of the fields without quotes in every row.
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
    /// Neither the user nor the header selected the columns.
    is_guessed: bool,
    /// The first column was taken for the row numbers of a data frame.
    is_numbered: bool,
}

impl Selection {
    /// The key is in the first column, and the value in the second.
    const FIRST_TWO: Self = Self { key: 0, value: Some(1), is_guessed: false, is_numbered: false };
}

impl Layout {
    /// The layout of a table that begins with `first_row`. The error is a message for the user.
    pub(crate) fn of(first_row: &[Field<'_>], dialect: Dialect, choice: &Choice) -> Result<Self, String> {
        let name_of = |field: &Field<'_>| String::from_utf8_lossy(field.bytes.trim_ascii()).into_owned();
        let mut names: Vec<_> = first_row.iter().map(name_of).collect();

        // `--header` and `--no-header` decide whether the row is a header. Without them, three signs do.
        let named_columns = columns_called_key_and_value(first_row, dialect, choice);
        let is_frame = dialect.text && named_columns.is_none() && is_frame_header(first_row);
        let choice_needs_names =
            choice.row_as_json || choice.columns().any(|column| column_by_number(column, &names).is_none());
        let has_header = dialect.header.unwrap_or(named_columns.is_some() || is_frame || choice_needs_names);

        let selection = if choice.is_made() {
            chosen_columns(choice, &ColumnFinder { names: &names, has_header })?
        } else if !has_header {
            Selection::FIRST_TWO
        } else if let Some([key, value]) = named_columns {
            Selection { key, value: Some(value), ..Selection::FIRST_TWO }
        } else if is_frame {
            frame_columns(&names)?
        } else {
            let has_more_columns = first_row.iter().skip(2).any(|name| !name.is_blank());
            Selection { is_guessed: has_more_columns, ..Selection::FIRST_TWO }
        };
        let width = table_width(first_row, has_header, choice, &selection);
        names.resize(width, String::new());

        // A header is spaced if every name but the first begins with a space. With two columns, that is a
        // single space, so it counts only if the names or the user have selected the columns.
        let may_be_spaced = named_columns.is_some() || choice.is_made() || width > 2;
        let has_spaced_header =
            has_header && first_row.iter().skip(1).all(|name| name.bytes.starts_with(b" "));
        let is_spaced = dialect.text && may_be_spaced && has_spaced_header;

        let Selection { key, value, is_guessed, is_numbered } = selection;
        Ok(Self { key, value, width, names: has_header.then_some(names), is_spaced, is_numbered, is_guessed })
    }

    /// The name of each column as a field of a JSON object. An empty or repeated name gets the number of its
    /// column: the header `a,,a` gives `a`, `column 2` and `a column 3`.
    pub(crate) fn field_names(&self) -> Vec<String> {
        let mut field_names = Vec::with_capacity(self.width);
        let mut used_names = HashSet::new();
        for column in 0..self.width {
            let mut name = self.name(column).to_owned();
            while name.is_empty() || used_names.contains(&name) {
                name = format!("{name} column {}", column + 1).trim_start().to_owned();
            }
            used_names.insert(name.clone());
            field_names.push(name);
        }
        field_names
    }

    /// Lists the columns that are neither key nor value, for a note; `None` if every column is imported.
    pub(crate) fn left_out(&self) -> Option<String> {
        let value = self.value?;
        let unused = (0..self.width).filter(|column| ![self.key, value].contains(column));
        list_columns(unused.map(|column| label(column, self.name(column))))
    }

    /// A note on a selection that the user may have meant differently. The first of three doubts wins: the
    /// names suggest swapped columns, a chosen number is also a name, or the columns were guessed.
    pub(crate) fn note(&self, choice: &Choice) -> Option<String> {
        let describe = |column| format!("column {}", label(column, self.name(column)));
        let value_text = self.value.map_or("the whole row".to_owned(), describe);
        let selection = format!("the key is {} and the value is {value_text}", describe(self.key));

        if !choice.is_made()
            && let Some(value) = self.value
            && self.seems_swapped(value)
        {
            let key_number = self.key + 1;
            let value_number = value + 1;
            return Some(format!(
                "{selection}; if they are swapped, use --key {value_number} --value {key_number}"
            ));
        }
        if choice.columns().any(|chosen| self.is_ambiguous_number(chosen)) {
            return Some(format!(
                "{selection}: a number selects a column by position, from 1, even if a column has that \
                 number as its name"
            ));
        }
        if self.is_guessed {
            let header = if self.names.is_some() { "the first row is the header, " } else { "" };
            return Some(format!("{header}{selection}; --key and --value choose others"));
        }
        None
    }

    /// Whether the column of the value has a name that suggests a key, or the other way round.
    fn seems_swapped(&self, value_column: usize) -> bool {
        let has_name =
            |column, names: &[&str]| names.iter().any(|name| self.name(column).eq_ignore_ascii_case(name));
        has_name(value_column, &["key", "id"]) || has_name(self.key, &["value", "val"])
    }

    /// Whether `chosen` is the number of one column, and the name of another.
    fn is_ambiguous_number(&self, chosen: &str) -> bool {
        let names = self.names.as_deref().unwrap_or_default();
        let Some(column) = column_by_number(chosen, names) else { return false };
        names[column] != chosen && names.iter().any(|name| name == chosen)
    }

    /// The name of `column` in the header; empty without a header.
    fn name(&self, column: usize) -> &str {
        self.names.as_ref().map_or("", |names| &names[column])
    }
}

/// The columns that `first_row` calls `key` and `value`, in this order.
fn columns_called_key_and_value(
    first_row: &[Field<'_>],
    dialect: Dialect,
    choice: &Choice,
) -> Option<[usize; 2]> {
    if dialect.text || choice.is_made() {
        // The two names may stand in any columns, and in any letter case.
        return table::columns(first_row.iter().copied());
    }
    // With `--exact`, only the header that `export` writes counts.
    let is_exported_header = first_row.iter().map(|field| field.bytes).eq([&b"key"[..], b"value"]);
    is_exported_header.then_some([0, 1])
}

/// The number of columns of the table. It always includes the selected columns.
///
/// Without a header and a choice, the width is two, however wide the first row is. The reader then refuses a
/// row with a third field, and does not drop that field silently.
fn table_width(first_row: &[Field<'_>], has_header: bool, choice: &Choice, selection: &Selection) -> usize {
    let selected_width = selection.key.max(selection.value.unwrap_or(0)) + 1;
    if has_header {
        // Blank fields at the end of a header are not columns.
        let header_width = first_row.iter().rposition(|name| !name.is_blank()).map_or(0, |last| last + 1);
        selected_width.max(header_width)
    } else if choice.is_made() {
        selected_width.max(first_row.len())
    } else {
        selected_width
    }
}

/// Whether a row is a header as pandas and R write it: a nameless index, then the names.
pub(crate) fn is_frame_header(first_row: &[Field<'_>]) -> bool {
    let [index, names @ ..] = first_row else { return false };
    // A row such as `"",x` is an entry with an empty key. So a quoted index needs two names after it.
    let names_min = if index.quoted { 2 } else { 1 };
    index.bytes.is_empty() && names.len() >= names_min && names.iter().all(|name| !name.is_blank())
}

/// Guesses the columns of a data frame, whose first column is its nameless index.
fn frame_columns(names: &[String]) -> Result<Selection, String> {
    match names.len() {
        // In `,size`, the index is the key.
        ..=2 => Ok(Selection { is_guessed: true, ..Selection::FIRST_TWO }),
        // In `,city,size`, the index is taken for row numbers, and `city` is the key.
        3 => Ok(Selection { key: 1, value: Some(2), is_guessed: true, is_numbered: true }),
        _ => Err(format!("the table has {}; {HOW_TO_CHOOSE}", list_all_columns(names))),
    }
}

/// Finds the columns that the user chose, and completes a partial choice.
///
/// Without `--key`, the key is in the column called `key`, or else in the first free column, which counts as
/// a guess. Without `--value`, the value is in the column called `value`, or else in the only free column.
fn chosen_columns(choice: &Choice, finder: &ColumnFinder<'_>) -> Result<Selection, String> {
    let chosen_key = finder.find_option("--key", choice.key.as_deref())?;
    let chosen_value = finder.find_option("--value", choice.value.as_deref())?;

    let certain_key = chosen_key.or_else(|| finder.column_called("key", chosen_value));
    let is_guessed = certain_key.is_none();
    let key = match certain_key {
        Some(key) => key,
        None => finder.free_columns(chosen_value).first().copied().unwrap_or(0),
    };
    if choice.row_as_json {
        return Ok(Selection { key, value: None, is_guessed, is_numbered: false });
    }

    let certain_value = chosen_value.or_else(|| finder.column_called("value", Some(key)));
    let value = if let Some(value) = certain_value {
        value
    } else if let [only_column] = finder.free_columns(Some(key))[..] {
        only_column
    } else {
        return Err(format!(
            "the table has {}; choose the value with --value COLUMN, or store the whole row with \
             --row-as-json",
            list_all_columns(finder.names)
        ));
    };
    Ok(Selection { key, value: Some(value), is_guessed, is_numbered: false })
}

/// Looks up columns in the first row of a table.
struct ColumnFinder<'n> {
    /// The fields of the first row. They count as names only with `has_header`.
    names: &'n [String],
    has_header: bool,
}

impl ColumnFinder<'_> {
    /// The column that the user gave as the value of `option`; `None` if the option is absent.
    fn find_option(&self, option: &str, chosen: Option<&str>) -> Result<Option<usize>, String> {
        let Some(chosen) = chosen else { return Ok(None) };
        let column = self.find(chosen).map_err(|problem| format!("{option}: {problem}"))?;
        Ok(Some(column))
    }

    /// The column with the number or the name `chosen`. Letter case matters only to break a tie.
    fn find(&self, chosen: &str) -> Result<usize, String> {
        if let Some(column) = column_by_number(chosen, self.names) {
            return Ok(column);
        }
        let mut found = self.columns_named(|name| name == chosen.trim());
        if found.is_empty() {
            let lowercase = chosen.trim().to_lowercase();
            found = self.columns_named(|name| name.to_lowercase() == lowercase);
        }
        let quoted = shown(chosen.as_bytes());
        match found[..] {
            [column] => Ok(column),
            [first, second, ..] => Err(format!(
                "the columns {} and {} are both called {quoted}; give a number",
                first + 1,
                second + 1
            )),
            [] if self.has_header => Err(format!(
                "there is no column {quoted}; the header must be the first row, which has {}, counted from 1",
                list_all_columns(self.names)
            )),
            [] => Err(format!(
                "there is no column {quoted}; without a header, give a number from 1 to {}",
                self.names.len()
            )),
        }
    }

    /// The columns whose names pass `is_match`. A table without a header has no such column.
    fn columns_named(&self, is_match: impl Fn(&str) -> bool) -> Vec<usize> {
        if !self.has_header {
            return Vec::new();
        }
        (0..self.names.len()).filter(|column| is_match(self.names[*column].as_str())).collect()
    }

    /// The first column called `wanted_name`, in any letter case. `None` if that is the `used_column`.
    fn column_called(&self, wanted_name: &str, used_column: Option<usize>) -> Option<usize> {
        let column = *self.columns_named(|name| name.eq_ignore_ascii_case(wanted_name)).first()?;
        if Some(column) == used_column { None } else { Some(column) }
    }

    /// The columns that can still be selected, besides the `used_column`.
    fn free_columns(&self, used_column: Option<usize>) -> Vec<usize> {
        let is_free = |column: &usize| {
            // A nameless column under a header is the index of a data frame.
            let is_index = self.has_header && self.names[*column].is_empty();
            Some(*column) != used_column && !is_index
        };
        (0..self.names.len()).filter(is_free).collect()
    }
}

/// The column that `text` selects, if `text` is a number from 1 to the number of columns.
fn column_by_number(text: &str, names: &[String]) -> Option<usize> {
    let number: usize = text.parse().ok()?;
    let column = number.checked_sub(1)?;
    (column < names.len()).then_some(column)
}

/// A column in a message: its name in quotes, or else its number.
fn label(column: usize, name: &str) -> String {
    if name.is_empty() { (column + 1).to_string() } else { shown(name.as_bytes()) }
}

fn list_all_columns(names: &[String]) -> String {
    let labels = names.iter().enumerate().map(|(column, name)| label(column, name));
    list_columns(labels).unwrap_or_default()
}

/// Lists columns for a message, as in `the columns "a", "b"`; `None` without any. An ellipsis stands for the
/// labels after the first `LISTED_MAX`.
pub(crate) fn list_columns(labels: impl Iterator<Item = String>) -> Option<String> {
    let mut labels: Vec<_> = labels.take(LISTED_MAX + 1).collect();
    if labels.is_empty() {
        return None;
    }
    if labels.len() > LISTED_MAX {
        labels.truncate(LISTED_MAX);
        labels.push("…".to_owned());
    }
    let noun = if labels.len() == 1 { "the column" } else { "the columns" };
    Some(format!("{noun} {}", labels.join(", ")))
}
