//! The common point reads: the newest value of one key, or the values of many keys, found and verified
//! without a write to shared memory.
//!
//! Invariant: the value that `read` gets was published at the start of the call or since, and verified as the
//! option says. The segment table is held meanwhile, so its bytes stay mapped whatever compaction does.

use std::ops::ControlFlow;

use super::lookup::Target;
use super::snapshot::PinnedView;
use crate::env::will_read_entry;
use crate::error::Result;
use crate::format::address::Address;
use crate::format::keyspace::{Keyspace, key_hash};
use crate::format::space::Space;
use crate::index::{Begun, Entry, Hidden, Look, Newest, VersionKind, View};
use crate::log::payload::InPlace;
use crate::numbers::Timestamp;
use crate::state::store_state::StoreState;
use crate::value::Value;

/// A value that was read.
#[derive(Debug)]
enum Read<'a> {
    Here(InPlace<'a>, &'a [u8]),
    /// A large value, a stream, or one that took the long way.
    Elsewhere(Value),
}

impl Read<'_> {
    #[inline]
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Here(_, bytes) => bytes,
            Self::Elsewhere(value) => value,
        }
    }

    #[inline]
    fn owned(self) -> Value {
        match self {
            Self::Here(place, _) => Value::new(place.map.clone(), place.start, place.length),
            Self::Elsewhere(value) => value,
        }
    }
}

/// The result of looking only at the newest entry of a key.
#[derive(Debug)]
enum Sight<'a> {
    /// The view sees this value.
    Value(InPlace<'a>, &'a [u8]),
    /// In the view, the key is deleted.
    Deleted,
    /// The long way must decide: the view does not include the entry, the value is large or may have expired,
    /// or there is damage to report.
    Unsure,
}

/// How many keys to look up together: a few more than the cache misses that a processor can overlap.
const TOGETHER: usize = 32;

impl StoreState {
    /// The values of `keys` in a view that is in use.
    pub(crate) fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
        pinned: &PinnedView,
    ) -> Result<Vec<Option<Value>>> {
        let mut values = Vec::with_capacity(keys.len());
        self.each_of(keys, pinned, |read| values.push(read.map(Read::owned)))?;
        Ok(values)
    }

    /// Calls `read` with the value of each key, in order, in a view that is in use.
    pub(crate) fn with_values<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
        pinned: &PinnedView,
        mut read: impl FnMut(Option<&[u8]>),
    ) -> Result<()> {
        self.each_of(keys, pinned, |found| read(found.as_ref().map(Read::bytes)))
    }

    /// Looks up a few keys at a time in three passes (slots, entries, values), so that their cache misses
    /// overlap.
    fn each_of<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
        pinned: &PinnedView,
        mut each: impl FnMut(Option<Read<'_>>),
    ) -> Result<()> {
        self.lifecycle.check_open()?;
        let view = pinned.view;
        if !pinned.keyspace.is_own() {
            for key in keys {
                let value = self.read_at(Target::Key(key.as_ref()), pinned, |hit| self.value_of(hit))?;
                each(value.map(Read::Elsewhere));
            }
            return Ok(());
        }
        let hidden = self.index.hidden();
        let mut look = self.index.look();
        let mut begun = [Begun::default(); TOGETHER];
        for keys in keys.chunks(TOGETHER) {
            if !look.is_current() {
                look.renew();
            }
            for (begun, key) in begun.iter_mut().zip(keys) {
                *begun = self.index.begin(key_hash(key.as_ref()));
            }
            begun.iter_mut().take(keys.len()).for_each(|begun| self.index.go_on(begun, &mut look));
            for (key, begun) in keys.iter().map(AsRef::as_ref).zip(&begun) {
                match self.index.finish(begun, key, &look) {
                    Newest::Plain(_, entry)
                        if let Sight::Value(place, bytes) =
                            self.sight(&entry, &hidden, view, || view.time) =>
                    {
                        each(Some(Read::Here(place, bytes)));
                    }
                    Newest::Absent => each(None),
                    Newest::Plain(..) | Newest::Unsure => {
                        let value = self.read_at(Target::Key(key), pinned, |hit| self.value_of(hit))?;
                        each(value.map(Read::Elsewhere));
                    }
                }
            }
        }
        Ok(())
    }

    /// The newest value of `key`.
    #[inline]
    pub(crate) fn get(&self, keyspace: Keyspace, key: &[u8]) -> Result<Option<Value>> {
        if !keyspace.is_own() {
            return self.read_now(keyspace, Target::Key(key), |hit| self.value_of(hit));
        }
        self.with_newest(key, &self.index.glance(), |found| found.owned())
    }

    /// Calls `read` with the newest value of `key`.
    #[inline]
    pub(crate) fn with_value<R>(
        &self,
        keyspace: Keyspace,
        key: &[u8],
        read: impl FnOnce(&[u8]) -> R,
    ) -> Result<Option<R>> {
        if !keyspace.is_own() {
            return Ok(self.get(keyspace, key)?.map(|value| read(&value)));
        }
        self.with_newest(key, &self.index.glance(), |found| read(found.bytes()))
    }

    /// Whether `key` exists.
    pub(crate) fn contains(&self, keyspace: Keyspace, key: &[u8]) -> Result<bool> {
        let is_found = self.is_found(keyspace, key);
        // Checked last, because a close may have released the index meanwhile.
        self.lifecycle.check_open().map(|()| is_found)
    }

    fn is_found(&self, keyspace: Keyspace, key: &[u8]) -> bool {
        if !keyspace.is_own() {
            return self.look_up_now(keyspace, Target::Key(key)).is_some();
        }
        let hash = key_hash(key);
        let hidden = self.index.hidden();
        let newest = match self.index.newest_plain(key, hash, &self.index.glance()) {
            Newest::Absent => return false,
            Newest::Plain(_, entry) => Some((entry.kind, entry.born)),
            Newest::Unsure => {
                self.index.see_newest(Space::Keys, key, hash, |_, entry| (entry.kind, entry.born))
            }
        };
        match newest {
            None => false,
            Some((VersionKind::Value { deadline: None }, born))
                if self.view_without_time().includes(born) && hidden.is_empty() =>
            {
                true
            }
            Some(_) => self.look_up_now(keyspace, Target::Key(key)).is_some(),
        }
    }

    /// Calls `read` with the newest value of `key`.
    #[inline(always)]
    fn with_newest<R>(
        &self,
        key: &[u8],
        look: &impl Look,
        read: impl FnOnce(Read<'_>) -> R,
    ) -> Result<Option<R>> {
        self.lifecycle.check_open()?;
        let hash = key_hash(key);
        let hidden = self.index.hidden();
        match self.index.newest_announced(key, hash, look, |address| self.ask_disk_for(address)) {
            // A close may have released the index meanwhile.
            Newest::Absent => return self.lifecycle.check_open().map(|()| None),
            Newest::Plain(_, entry) => {
                // The published state is read only after the entry was found. If it includes the entry, the
                // entry was published and the newest of its key when it was found.
                if let Sight::Value(place, bytes) =
                    self.sight(&entry, &hidden, self.view_without_time(), || self.time.now())
                {
                    return Ok(Some(read(Read::Here(place, bytes))));
                }
            }
            Newest::Unsure => {}
        }
        self.with_newest_at_length(key, hash, read)
    }

    /// Asks for all pages of an entry at once, if this thread reads from a disk.
    #[inline(always)]
    fn ask_disk_for(&self, address: Address) {
        will_read_entry(|length| {
            let table = self.log.segments.now();
            let segment = table.in_slot(address.slot())?;
            // Small pages would keep the preload from using a huge one.
            if segment.preload().is_some_and(|preload| preload.is_pending(address.offset())) {
                return None;
            }
            let bytes = segment.kept_map()?.slice(address.offset(), length as u64)?;
            Some(bytes.as_ptr().addr()..bytes.as_ptr_range().end.addr())
        });
    }

    /// [`Self::with_newest`] for all other cases.
    #[cold]
    fn with_newest_at_length<R>(
        &self,
        key: &[u8],
        hash: u64,
        read: impl FnOnce(Read<'_>) -> R,
    ) -> Result<Option<R>> {
        let hidden = self.index.hidden();
        let mut read = Some(read);
        let mut once = |found: Read<'_>| read.take().map(|read| read(found));
        let seen = self.index.see_newest(Space::Keys, key, hash, |_, entry| {
            match self.sight(entry, &hidden, self.view_without_time(), || self.time.now()) {
                Sight::Value(place, bytes) => ControlFlow::Break(once(Read::Here(place, bytes))),
                Sight::Deleted => ControlFlow::Break(None),
                Sight::Unsure => ControlFlow::Continue(()),
            }
        });
        match seen {
            None => self.lifecycle.check_open().map(|()| None),
            Some(ControlFlow::Break(read)) => Ok(read),
            Some(ControlFlow::Continue(())) => {
                let value = self.read_now(Keyspace::OWN, Target::Key(key), |hit| self.value_of(hit))?;
                Ok(value.and_then(|value| once(Read::Elsewhere(value))))
            }
        }
    }

    /// Judges the newest entry of a key in a view. `hidden` must have been taken before the lookup of the
    /// entry.
    #[inline(always)]
    fn sight<'a>(
        &self,
        entry: &Entry<'a>,
        hidden: &Hidden,
        view: View,
        now: impl FnOnce() -> Timestamp,
    ) -> Sight<'a> {
        if !view.includes(entry.born) || entry.is_damaged {
            return Sight::Unsure;
        }
        if !hidden.is_empty() && hidden.hides(entry.space, entry.key, entry.born, view) {
            return Sight::Unsure;
        }
        let VersionKind::Value { deadline } = entry.kind else { return Sight::Deleted };
        // The clock is read only if there is a deadline, because that costs as much as a cache miss.
        let value = entry.value.filter(|_| deadline.is_none_or(|deadline| deadline > now()));
        match value.and_then(|place| Some((place, place.verified(self.options.verify_reads)?))) {
            Some((place, bytes)) => Sight::Value(place, bytes),
            None => Sight::Unsure,
        }
    }

    /// The published state without a time, for callers that judge deadlines themselves.
    #[inline]
    fn view_without_time(&self) -> View {
        let (sequence, tail) = self.published.both();
        View { sequence, tail, ..View::default() }
    }
}
