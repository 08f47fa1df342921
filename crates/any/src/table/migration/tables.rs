//! The tables of a migration, and the state that it stores.
//!
//! Beside its source, such as `users`, a migration uses two tables. As tables, they travel with a copy or an export,
//! plain ranges spare them, and the drop of their namespace removes them.
//!
//! | table | rows |
//! | --- | --- |
//! | `users (migration)` | the staged rows and the state, while the migration runs |
//! | `users (migrated: NAME)` | one row, the *record* that the migration `NAME` has finished |
//!
//! Invariant: these names and bytes are part of the format (`docs/format.md`).

use std::fmt;

use pentad_core::tables::TableDefinition;
use pentad_keyspace::tables::TableId;
use pentad_keyspace::{Batch, Bytes, Error, ErrorKind, Expect, Lookup, Result, View};

use crate::table::layout::table_named;

/// The first byte of the key of a staged row, in the work table.
const STAGED: u8 = 0;
/// The key of the state. It follows the staged rows, so that an interrupted copy has no state without them.
const STATE: u8 = 1;
/// Stands between the names of the table and of the migration, in the name of a record.
const BEFORE_NAME: &str = " (migrated: ";

/// What a call migrates.
pub(super) struct Plan {
    /// `None` for a rename.
    name: Option<String>,
    pub(super) source: TableId,
    pub(super) target: TableId,
    pub(super) work: TableId,
    /// `None` for a rename.
    pub(super) record: Option<TableId>,
}

impl Plan {
    pub(super) fn new(name: Option<&str>, source: TableId, target: TableId) -> Result<Self> {
        if let Some(name) = name
            && (name.is_empty() || name.contains('\0'))
        {
            let text = format!("the name of a migration must not be empty or have a NUL, but it is {name:?}");
            return Err(Error::new(ErrorKind::InvalidInput, text));
        }
        let work = table_named(&format!("{} (migration)", source.name))?;
        let record = name
            .map(|name| table_named(&format!("{}{name})", start_of_records(&source.name))))
            .transpose()?;
        Ok(Self { name: name.map(str::to_owned), source, target, work, record })
    }

    pub(super) fn keeps_name(&self) -> bool {
        self.source.name == self.target.name
    }

    /// The common prefix of the staged rows.
    pub(super) fn staged_start(&self) -> Vec<u8> {
        [self.work.start(), vec![STAGED]].concat()
    }

    fn state_key(&self) -> Vec<u8> {
        [self.work.start(), vec![STATE]].concat()
    }

    /// The first state, for tables with these recorded key types.
    pub(super) fn first_state(&self, old_types: [Option<String>; 2]) -> State {
        State {
            name: self.name.clone(),
            target: self.target.name.to_string(),
            key_type: self.target.key_type.to_owned(),
            old_types,
            phase: Phase::Waiting,
            next: Bytes::new(),
        }
    }

    /// Fails unless `state` belongs to this migration.
    pub(super) fn check_owns(&self, state: &State) -> Result<()> {
        let State { name, target, key_type, .. } = state;
        if *name == self.name && *target == self.target.name && key_type == self.target.key_type {
            return Ok(());
        }
        let other = match name {
            Some(name) => format!("its migration {name:?} to {target:?} with keys of the type ({key_type})"),
            None => format!("its rename to {target:?}"),
        };
        Err(Error::new(ErrorKind::Conflict, format!("{other} is unfinished; call that one first")))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => write!(f, "the migration {name:?} of the table {:?}", self.source.name),
            None => write!(f, "the rename of the table {:?} to {:?}", self.source.name, self.target.name),
        }
    }
}

/// The header of the parent module describes the phases.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Waiting = 0,
    Staging = 1,
    Swapping = 2,
    Cleaning = 3,
}

#[derive(Clone)]
pub(super) struct State {
    /// These three fields identify the migration.
    name: Option<String>,
    target: String,
    key_type: String,
    /// The definitions of the source and of the target that the marks have replaced.
    pub(super) old_types: [Option<String>; 2],
    pub(super) phase: Phase,
    /// The least key that the phase has not passed, without the start of its table.
    pub(super) next: Bytes,
}

/// The fields of a `State`, in their order.
type StoredState = (Option<String>, String, String, [Option<String>; 2], u8, Vec<u8>);

/// Only its codec is used.
const STATES: TableDefinition<u8, StoredState> = TableDefinition::new("migration");

impl State {
    /// The same migration at another point.
    pub(super) fn at(&self, phase: Phase, next: Bytes) -> Self {
        Self { phase, next, ..self.clone() }
    }

    fn encode(self, key: &[u8]) -> Result<Vec<u8>> {
        let Self { name, target, key_type, old_types, phase, next } = self;
        let stored = (name, target, key_type, old_types, phase as u8, next.to_vec());
        STATES.write_value(key, &stored).map_err(|error| Error::wrap(ErrorKind::InvalidInput, error))
    }

    fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        let (name, target, key_type, old_types, number, next) = STATES.read_value(key, value).ok()?;
        let phases = [Phase::Waiting, Phase::Staging, Phase::Swapping, Phase::Cleaning];
        let phase = phases.into_iter().find(|phase| *phase as u8 == number)?;
        Some(Self { name, target, key_type, old_types, phase, next: next.into() })
    }
}

/// The state of the work table in one view.
pub(super) struct Position {
    key: Vec<u8>,
    /// `None` if no migration of the source is running.
    pub(super) state: Option<State>,
    /// The commit that has written the state. Unlike the bytes of the state, it never returns.
    pub(super) sequence: Option<u64>,
}

impl Position {
    pub(super) async fn read(view: &dyn View, plan: &Plan) -> Result<Self> {
        let key = plan.state_key();
        let Some((value, info)) = view.entry(Lookup::Key(&key)).await? else {
            return Ok(Self { key, state: None, sequence: None });
        };
        let Some(state) = State::decode(&key, &value) else {
            let text = format!("the table {:?} has no state that this version can read", plan.work.name);
            return Err(Error::new(ErrorKind::Unsupported, text));
        };
        Ok(Self { key, state: Some(state), sequence: Some(info.sequence) })
    }

    /// A batch that replaces this state by `next`, and applies only if nobody else has changed it.
    pub(super) fn advance(&self, next: Option<State>) -> Result<Batch> {
        let mut batch = Batch::new();
        batch.when(&self.key, self.sequence.map_or(Expect::Absent, Expect::Unmodified));
        match next {
            Some(state) => batch.put(&self.key, state.encode(&self.key)?),
            None => batch.delete(&self.key),
        };
        Ok(batch)
    }
}

/// The beginning of the names of the tables that record the finished migrations of `table`.
pub(in crate::table) fn start_of_records(table: &str) -> String {
    format!("{table}{BEFORE_NAME}")
}

/// The table whose migration a table of the name `record` would record.
#[doc(hidden)]
pub fn table_of_record(record: &str) -> Option<&str> {
    record.split_once(BEFORE_NAME).map(|(table, _)| table)
}
