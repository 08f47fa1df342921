//! Remembers the settings of a store in its log, so that a later open need not state them again.
//!
//! Most of these settings decide what the store keeps, such as the retention and the size bound. Each has one
//! system entry, whose value is two little-endian `u64` words.
//!
//! 1. At the open, [`StoreState::load_settings`] reads the entries. A setting that the options state wins
//!    over the remembered one.
//! 2. [`Committer::record_settings`] commits the settings that differ from the log. The open calls it, and
//!    maintenance calls it again later.
//!
//! One setting comes from no option: the *clock offset*, by which store time is ahead of the wall clock. The
//! store measures it (`state/time.rs`), so it can change while the store is open.
//!
//! A *conversion* raises a size bound of version 0.1.1, which counted compressed bytes. [`bound_conversion`]
//! computes it.
//!
//! Invariant: an open without a setting of its own drops nothing that the remembered setting keeps. If the
//! entry of a setting is unreadable, the store keeps everything.

mod bound_conversion;

use std::sync::PoisonError;
use std::time::Duration;

use super::batch::Batch;
use super::committer::Committer;
use super::job::Job;
use crate::compression::Compression;
use crate::error::{Error, ErrorKind, Result};
use crate::options::{BoundConversion, Durability, Options, Retention, SizeBound, Warning};
use crate::read::system_entries::SETTINGS;
use crate::state::size::Size;
use crate::state::store_state::StoreState;
use crate::state::time::ClockOffset;
use crate::write::executor::Executor;

/// The name of this work in [`Stats::upkeep_failures`](crate::Stats::upkeep_failures).
pub(crate) const RECORDING: &str = "recording the settings";

/// The settings in the log of a store.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Settings {
    /// The kind of the retention and its limit; see [`encode_retention`].
    retention: Recorded,
    /// The limit on the history, and an unused word.
    history_bytes: Recorded,
    /// How far store time is ahead of the wall clock, and since when.
    clock_offset: Recorded,
    /// The bound in bytes, and whether the store evicts.
    size_bound: Recorded,
    /// The codec, where 0 is none, and an unused word.
    compression: Recorded,
    /// The former and the raised bound in bytes. Two zeros mean that the bound needs no conversion.
    bound_conversion: Recorded,
    /// The conversion that this open applies. The log may not have it yet.
    applied_conversion: Option<BoundConversion>,
}

/// The entry of one setting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Recorded {
    #[default]
    Absent,
    Unreadable,
    Value([u64; 2]),
}

/// The value that an open wants the entry of one setting to have.
struct Update {
    /// `None` leaves the entry as it is.
    wanted: Option<[u64; 2]>,
    /// The value that an absent entry stands for, so that it need not be written.
    implied: Option<[u64; 2]>,
}

impl Settings {
    /// The names in the keys of the entries, in the order of the fields.
    const NAMES: [&str; 6] =
        ["retention", "history-bytes", "clock-offset", "size-bound", "compression", "bound-conversion"];

    /// Each setting with the key of its system entry.
    fn entries(&mut self) -> impl Iterator<Item = (Vec<u8>, &mut Recorded)> {
        let keys = Self::NAMES.map(|name| [SETTINGS, name.as_bytes()].concat());
        keys.into_iter().zip([
            &mut self.retention,
            &mut self.history_bytes,
            &mut self.clock_offset,
            &mut self.size_bound,
            &mut self.compression,
            &mut self.bound_conversion,
        ])
    }

    /// The remembered retention, if it is readable.
    pub(crate) fn retention(&self) -> Option<Retention> {
        if let Recorded::Value(words) = self.retention { Some(decode_retention(words)) } else { None }
    }

    /// The remembered limit on the history, if it is readable.
    pub(crate) fn history_bytes(&self) -> Option<u64> {
        if let Recorded::Value([bytes, _]) = self.history_bytes { Some(bytes) } else { None }
    }

    /// The remembered size bound, if it is readable.
    pub(crate) fn size_bound(&self) -> Option<SizeBound> {
        if let Recorded::Value(words) = self.size_bound { Some(SizeBound::decode(words)) } else { None }
    }

    /// The bound that applies when the options state `bound`, which may need a conversion.
    pub(crate) fn converted(&self, bound: SizeBound) -> SizeBound {
        self.applied_conversion.map_or(bound, |conversion| conversion.apply(bound))
    }

    /// The remembered compression, if it is readable. LZ4 stands in for the codecs of later versions.
    pub(crate) fn compression(&self) -> Option<Compression> {
        let Recorded::Value([codec, _]) = self.compression else { return None };
        Some(if codec == 0 { Compression::None } else { Compression::Lz4 })
    }

    /// Returns `options`, with the remembered value for each setting that they do not state.
    pub(crate) fn complete(&self, options: &Options) -> Options {
        Options {
            retention: options.retention.or(self.retention()),
            history_bytes: options.history_bytes.or(self.history_bytes()),
            size_bound: options.size_bound.or(self.size_bound()).map(|bound| self.converted(bound)),
            bound_conversion: self.applied_conversion,
            compression: options.compression.or(self.compression()),
            ..options.clone()
        }
    }
}

/// The inverse of [`encode_retention`].
pub(crate) fn decode_retention(words: [u64; 2]) -> Retention {
    match words {
        [0, _] => Retention::Automatic,
        [2, count] => Retention::Commits(count),
        [3, ns] => Retention::Age(Duration::from_nanos(ns)),
        [4, bytes] => Retention::Bytes(bytes),
        // Kind 1 is `All`. An unknown kind of a later version also keeps everything.
        _ => Retention::All,
    }
}

/// A retention as two words: the number of its kind, and its limit.
pub(crate) fn encode_retention(retention: Retention) -> [u64; 2] {
    match retention {
        Retention::Automatic => [0, 0],
        Retention::All => [1, 0],
        Retention::Commits(count) => [2, count],
        Retention::Age(age) => [3, u64::try_from(age.as_nanos()).unwrap_or(u64::MAX)],
        Retention::Bytes(bytes) => [4, bytes],
    }
}

impl StoreState {
    /// Reads the settings, and applies those that the options do not state.
    pub(crate) fn load_settings(&mut self) -> Settings {
        let mut settings = self.read_settings_at_open();
        let options = settings.complete(&self.options);

        // If the entry of a limit is unreadable, the store keeps everything.
        let fallback_retention = match settings.retention {
            Recorded::Unreadable => Retention::All,
            _ => self.options.default_retention,
        };
        self.set_current_retention(options.retention.unwrap_or(fallback_retention));
        let fallback_history =
            if settings.history_bytes == Recorded::Unreadable { Some(u64::MAX) } else { None };
        self.history_bytes = options.history_bytes.or(fallback_history);

        self.compression = options.compression.unwrap_or_default();
        self.resume_clock_offset(match settings.clock_offset {
            Recorded::Value([ns, since_ns]) => ClockOffset { ns, since_ns },
            Recorded::Absent | Recorded::Unreadable => ClockOffset::default(),
        });

        // A conversion measures the live entries, so it comes after the clock offset, which sets store time.
        settings.applied_conversion =
            options.size_bound.and_then(|bound| self.bound_conversion(&settings, bound));
        let size_bound = options.size_bound.map(|bound| settings.converted(bound));
        self.size = Size::new(size_bound, self.options.checks_size);
        settings
    }

    /// Reads all entries. An unreadable one does not fail the open, but is recorded as a background error.
    fn read_settings_at_open(&self) -> Settings {
        let mut settings = Settings::default();
        // Listing the keys uses the ordered index. So an absent setting loads no page of the hash index.
        let stored_keys = self.system_keys(SETTINGS);
        for (key, recorded) in settings.entries() {
            let found = if stored_keys.known.iter().any(|stored_key| *stored_key == key) {
                self.read_setting(&key)
            } else if let Some(error) = &stored_keys.lost {
                // An entry with an unreadable key may be this setting.
                Err(error.clone())
            } else {
                Ok(Recorded::Absent)
            };
            *recorded = found.unwrap_or_else(|error| {
                self.background_errors.record::<()>("reading the settings", Err(error));
                Recorded::Unreadable
            });
        }
        settings
    }

    /// The settings that the log has now. Another process may have changed them since the open.
    pub(crate) fn current_settings(&self) -> Result<Settings> {
        let mut settings = Settings::default();
        for (key, recorded) in settings.entries() {
            *recorded = self.read_setting(&key)?;
        }
        Ok(settings)
    }

    fn read_setting(&self, key: &[u8]) -> Result<Recorded> {
        let Some(value) = self.verified_system_value(key)? else { return Ok(Recorded::Absent) };
        // The value must be exactly two words, with no bytes left over.
        match value.as_chunks() {
            ([first, second], []) => {
                Ok(Recorded::Value([first, second].map(|word| u64::from_le_bytes(*word))))
            }
            _ => {
                let text = format!("{} has a setting of {} bytes", self.dir.display(), value.len());
                Err(Error::new(ErrorKind::Damaged, text))
            }
        }
    }
}

impl Committer {
    pub(crate) fn settings(&self) -> Settings {
        *self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the retention until the close, and durably drops the commits outside it. The new retention is
    /// not recorded, because `record_settings` records only the retention that the options state.
    pub(crate) fn set_retention(&self, retention: Retention) -> Result<()> {
        let state = &self.state;
        state.lifecycle.check_writable()?;
        state.set_current_retention(retention);
        state.apply_retention(state.published.tail());
        self.run(Job::Prune(state.batches.oldest_or_next())).map(drop)
    }

    /// Durably records the settings that differ from the log. Usually there is none. In a store that accepts
    /// no writes, this does nothing and returns `Ok`.
    pub(crate) fn record_settings(&self) -> Result<()> {
        let state = &*self.state;
        if state.lifecycle.check_writable().is_err() {
            return Ok(());
        }
        let mut settings = self.settings.lock().unwrap_or_else(PoisonError::into_inner);
        let updates = self.setting_updates(&settings);
        // The settings in memory change only after the commit has succeeded.
        let mut updated = *settings;
        let mut batch = Batch::new();
        for ((key, recorded), Update { wanted, implied }) in updated.entries().zip(updates) {
            let Some(words) = wanted else { continue };
            let is_implied = *recorded == Recorded::Absent && wanted == implied;
            if !is_implied && *recorded != Recorded::Value(words) {
                *recorded = Recorded::Value(words);
                batch.contents.put_system(&key, words.map(u64::to_le_bytes).as_flattened().into());
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        batch.durability(Durability::Disk);
        self.run(Job::Commit(Box::new(batch)))?;

        let has_recorded_conversion = settings.bound_conversion != updated.bound_conversion;
        if has_recorded_conversion && let Some(conversion) = settings.applied_conversion {
            self.warn_if_raised(conversion);
        }
        *settings = updated;
        Ok(())
    }

    /// Tells the program that a conversion has raised its size bound.
    fn warn_if_raised(&self, conversion: BoundConversion) {
        let BoundConversion { former_bytes, bytes } = conversion;
        if bytes > former_bytes {
            let text = format!(
                "the size bound of {} is now {bytes} bytes instead of {former_bytes}, because the size no longer \
                 depends on compression; state the new number from now on",
                self.state.dir.display()
            );
            self.state.options.warn(Warning::ConvertedBound, &text);
        }
    }

    /// The update of each setting, in the order of [`Settings::NAMES`].
    fn setting_updates(&self, settings: &Settings) -> [Update; 6] {
        let state = &*self.state;
        let options = &state.options;

        // An absent entry stands for the `default_retention` of each later open. So a stated retention goes
        // without an entry only if both it and that default are `Automatic`.
        let is_automatic = options.default_retention == Retention::Automatic;
        let retention = Update {
            wanted: options.retention.map(encode_retention),
            implied: is_automatic.then_some(encode_retention(Retention::Automatic)),
        };

        let history_bytes = Update { wanted: options.history_bytes.map(|bytes| [bytes, 0]), implied: None };

        // A store with a right clock needs no entry. If the clock does not drive store time, only a permanent
        // offset is known.
        let offset = state.follow_wall_clock();
        let knows_offset = state.environment.clock.drives_store_time() || offset.is_permanent();
        let clock_offset =
            Update { wanted: knows_offset.then_some([offset.ns, offset.since_ns]), implied: Some([0, 0]) };

        // After a conversion, the log gets the raised bound instead of the stated one.
        let conversion = settings.applied_conversion;
        let bound = if conversion.is_some() { state.size.bound } else { options.size_bound };
        let size_bound =
            Update { wanted: bound.map(SizeBound::encode), implied: Some(SizeBound::NONE.encode()) };

        let compression = Update {
            wanted: options.compression.map(|codec| [u64::from(codec != Compression::None), 0]),
            implied: Some([0, 0]),
        };

        let recorded_bound = settings.size_bound().unwrap_or(SizeBound::NONE);
        let is_new_bound = bound.is_some_and(|bound| bound != recorded_bound);
        let conversion_words = match conversion {
            Some(conversion) => Some([conversion.former_bytes, conversion.bytes]),
            // The two zeros keep a later open from taking the new bound for a bound of version 0.1.1.
            None if is_new_bound => Some([0, 0]),
            None => None,
        };
        let bound_conversion = Update { wanted: conversion_words, implied: None };

        [retention, history_bytes, clock_offset, size_bound, compression, bound_conversion]
    }
}
