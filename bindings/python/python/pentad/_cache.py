"""``Cache``: the usual calls of diskcache, on a shared store that evicts.

``src/encoding.rs`` defines the bytes of keys and values. A long key is stored under its hash, and follows its value
together with its length.
"""

# ruff: noqa: ANN401 - the caller knows the types of the values
# ruff: noqa: ARG002 - `retry` and `typed` exist for the callers of diskcache

import builtins
import hashlib
import math
import os
import tempfile
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import AbstractContextManager, suppress
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Any, Literal, ParamSpec, Protocol, Self, TypeVar
from warnings import WarningMessage

from pentad._caching.block import Block
from pentad._caching.connection import BLOCKS, BlockScope, Connection
from pentad._caching.keywords import check_settings, demands_sync
from pentad._caching.limit import LIMIT_MAX, checked_limit
from pentad._caching.listing import creations, report_unreadable
from pentad._caching.recovery import OnLoss
from pentad._caching.statistics import Statistics
from pentad._caching.tags import Tag, encode_tagged, prefix_of, tag_of
from pentad._caching.types import Types
from pentad._errors import DamagedError, DiskFullError, Error
from pentad._memoize import Memoized, memoized
from pentad._pentad import Store, _decode, _encode_key, _encode_value

_P = ParamSpec("_P")
_T = TypeVar("_T")

_KEY_BYTES_MAX = 512
_HASHED = b"#"
_LENGTH_BYTES = 8
# A longer time to live, about 300 years, means no deadline.
_SECONDS_MAX = 1e10
_ABSENT = object()


class _Codec(Protocol):
    def dumps(self, value: Any, /) -> bytes | str: ...
    def loads(self, data: Any, /) -> Any: ...


class Cache:
    """A cache on the disk that threads and processes share. It has the usual calls of ``diskcache.Cache``.

    Keys and values consist of None, bool, int, float, str, bytes, the standard containers, dates and times,
    Decimal, UUID, paths, plain arrays of NumPy, and the classes in ``types``. Nothing is pickled.
    ``expire`` is a number of seconds. A ``tag`` groups entries for ``evict``.
    ``retry`` has no effect, because every call waits for other writers.

    A plain class in ``types`` needs an ``__init__``, whose parameters count as its fields. The cache calls its
    ``__new__`` without arguments, ``__getstate__`` and ``__setstate__``. It refuses ``__reduce__``, ``__getnewargs__``
    and built-in bases other than ``list``.

    The columns and labels of a ``pandas.DataFrame`` or ``pandas.Series`` have NumPy's dtypes, strings, or objects of
    the supported types. Categories, nullable numbers, time zones and a ``MultiIndex`` are refused.

    The cache replaces a store that no longer opens. But it raises the error if ``cache.pentad`` is a link, a mount
    point, or of a newer version. If only the file ``socket`` is gone, a write restores it after about a second, or
    raises LockedError if the leading process stays busy for five seconds.

    An open cache needs six file descriptors. When those become scarce, the process closes the caches that it has used
    longest ago. Their next call opens them again, which takes some milliseconds.

    Args:
        directory: Created if it is missing, and may hold other files. By default, a new temporary directory.
        timeout: How many seconds an open waits for a program that has locked the cache.
        size_limit: The approximate bytes on the disk. The entries take three quarters of them, and then the oldest
            writes are evicted. By default, the last limit of this directory, or 1 GiB. It has no effect in the
            directory of an ``Index``, or while a cache without eviction has the directory open.
        codec: An object with ``dumps`` and ``loads``, such as the module ``json``. It converts every value, and the
            parts of a key that have other types. Those must come back from ``loads`` with their type.
        durability: With "disk", every write waits for the disk, and so survives a power cut.
        types: The dataclasses, named tuples, enums, pydantic models, pandas tables and plain classes in entries.
        eviction_policy: With "none", the cache has no limit and evicts nothing. That raises LockedError while a cache
            with a limit has the directory open. A later open with a ``size_limit`` sets a limit again.
        statistics: Turns the counting of ``stats`` on or off. By default, the directory keeps its setting.
        **settings: The keywords of diskcache that only tune SQLite. ``sqlite_synchronous=2`` means
            ``durability="disk"``, and the others have no effect.
    """

    _ON_LOSS: OnLoss = OnLoss.FORGET

    def __init__(
        self,
        directory: str | os.PathLike[str] | None = None,
        timeout: float = 60,
        *,
        size_limit: float | None = None,
        codec: _Codec | None = None,
        durability: Literal["disk", "os"] = "os",
        types: Iterable[type] = (),
        eviction_policy: Literal["least-recently-stored", "none"] | None = None,
        statistics: bool | None = None,
        **settings: object,
    ) -> None:
        check_settings(eviction_policy, settings)
        if demands_sync(settings):
            durability = "disk"
        if codec is not None and types:
            raise TypeError("a codec converts every value, so pass either `codec=` or `types=`")
        known_types = Types(types)
        self._reduce = known_types.reduce
        self._rebuild = known_types.rebuild
        limit = None if size_limit is None else checked_limit(size_limit)
        # A module cannot travel to a worker process, but its functions can.
        self._dumps = None if codec is None else codec.dumps
        self._loads = None if codec is None else codec.loads
        self._key_dumps = None if codec is None else partial(_dump_key, codec.dumps, codec.loads)
        if directory is None:
            directory = tempfile.mkdtemp(prefix="pentad-")
        self._directory = Path(os.path.expandvars(directory)).expanduser().absolute()
        if eviction_policy == "none":
            limit = LIMIT_MAX
        self._connection = Connection(self._directory / "cache.pentad", limit, timeout, durability, self._ON_LOSS)
        self._reported_closures: builtins.set[str] = set()
        self._counts_gets = False
        # Damaged statistics must not close the cache to its users.
        with suppress(DamagedError):
            self._counts_gets = self._connection.run_on_store(Statistics.of_store).is_enabled
        if statistics is not None and bool(statistics) != self._counts_gets:
            self.stats(enable=statistics)

    @property
    def directory(self) -> str:
        """The absolute path of the directory."""
        return str(self._directory)

    @property
    def size_limit(self) -> int:
        """The approximate bytes that the cache may take on the disk.

        This is the limit in force. A new one applies once the caches with the old one have closed.
        """
        return self._connection.limit_in_force()

    @size_limit.setter
    def size_limit(self, size_limit: float) -> None:
        limit = checked_limit(size_limit)
        if self._connection.limit != LIMIT_MAX:
            self._connection.set_limit(limit)

    def get(
        self, key: object, default: Any = None, *, expire_time: bool = False, tag: bool = False, retry: bool = False
    ) -> Any:
        """The value of a key, or ``default``.

        ``expire_time`` and ``tag`` make it a tuple, and add the deadline as a timestamp and the tag, or None.
        """
        if expire_time or tag:
            if self._counts_gets:
                self._count_get(is_hit=key in self)
            return self._with_details(key, default, expire_time, tag, delete=False)
        return self._get(_encode_key(key, self._key_dumps, self._reduce), default)

    def set(
        self, key: object, value: object, expire: float | None = None, *, tag: Tag | None = None, retry: bool = False
    ) -> bool:
        """Stores a value, and returns True. A value that exceeds the cache counts as evicted at once."""
        self._put(_encode_key(key, self._key_dumps, self._reduce), value, expire, tag)
        return True

    def add(
        self, key: object, value: object, expire: float | None = None, *, tag: Tag | None = None, retry: bool = False
    ) -> bool:
        """Stores a value if the key is absent, atomically. Returns whether it has stored the value."""
        name, data = self._entry(self._encode_key(key), value, tag)
        try:
            return self._connection.write(lambda store: store.compare_and_set(name, None, data, ttl=_ttl(expire)))
        except DiskFullError as error:
            if not _exceeds_cache(error):
                raise
            return False

    def incr(self, key: object, delta: float = 1, default: float | None = 0, retry: bool = False) -> Any:
        """Adds to a number atomically, keeps its deadline and its tag, and returns the sum.

        An absent key counts as ``default``, or raises KeyError if that is None.
        """
        name = self._name(key)

        def increment(block: Block) -> Any:
            data = block.get(name)
            if data is None and default is None:
                raise KeyError(key)
            number: Any = default if data is None else _decode(data, self._loads, self._rebuild)
            if isinstance(number, bool):
                raise TypeError("cannot increment a bool")
            total = number + delta
            block.put_until(*self._entry(self._encode_key(key), total, tag_of(data)), block.deadline(name))
            return total

        return self._connection.atomically(increment)

    def decr(self, key: object, delta: float = 1, default: float | None = 0, retry: bool = False) -> Any:
        """Like ``incr``, and subtracts."""
        return self.incr(key, -delta, default)

    def touch(self, key: object, expire: float | None = None, retry: bool = False) -> bool:
        """Gives a key a new time to live, or none. Returns whether the key exists."""
        return self._connection.write(lambda store: store.expire(self._name(key), _ttl(expire)))

    def pop(
        self, key: object, default: Any = None, expire_time: bool = False, tag: bool = False, *, retry: bool = False
    ) -> Any:
        """Like ``get``, and deletes the key atomically."""
        return self._with_details(key, default, expire_time, tag, delete=True)

    def delete(self, key: object, retry: bool = False) -> bool:
        """Deletes a key, and returns whether it existed."""
        return self._connection.write(lambda store: store.delete(self._name(key)))

    def evict(self, tag: Tag | None, retry: bool = False) -> int:
        """Deletes the entries with this tag, and returns their number. It reads all entries for that."""
        if tag is None:
            return 0
        prefix = prefix_of(tag)
        names = [name for _, name in self._creations() if self._has_tag(name, prefix)]
        return sum(self._delete_tagged(name, prefix) for name in names)

    def clear(self, retry: bool = False) -> int:
        """Deletes all entries, frees their space, and returns their number."""
        count = self._connection.write(lambda store: store.delete_prefix(b""))
        if self._connection.block() is not None:
            return count
        self._connection.run_on_store(Store.prune)
        self._connection.run_on_store(Store.compact)
        return count

    def transact(self, retry: bool = False) -> AbstractContextManager[None]:
        """A ``with`` block whose writes take effect together at its end, or not at all if it raises.

        The block covers the calls of this thread or task, and blocks may nest. Other threads and processes wait with
        their writes for its end. Other tasks of this thread cannot wait, so their writes raise RuntimeError.
        """
        return BlockScope(self._connection)

    def iterkeys(self, reverse: bool = False) -> Iterator[Any]:
        """The keys in sorted order: numbers, then str, then bytes. Other keys follow in the order of their creation."""
        keys = sorted(self._keys(), key=_sort_key)
        return reversed(keys) if reverse else iter(keys)

    def expire(self, *, retry: bool = False) -> int:
        """Returns 0, because expired entries are gone at once."""
        return 0

    def cull(self, retry: bool = False) -> int:
        """Returns 0, because every write evicts what it needs."""
        return 0

    def check(self, fix: bool = False, retry: bool = False) -> list[WarningMessage]:
        """Reads all files of the store, and returns a warning for each damaged part. ``fix`` must be False."""
        if fix:
            raise ValueError("check does not support fix=True; call clear() if it reports damage")
        damage = self._connection.run_on_store(Store.verify)
        return [WarningMessage(UserWarning(text), UserWarning, self.directory, 0) for text in damage]

    def stats(self, enable: bool = True, reset: bool = False) -> tuple[int, int]:
        """The hits and the misses so far. Turns their counting on or off, and ``reset`` then sets both to 0.

        Each counted get is a write. Caches that are open already keep their own setting.
        """

        def change(block: Block) -> tuple[int, int]:
            before = Statistics.of_block(block)
            after = Statistics(bool(enable)) if reset else before._replace(is_enabled=bool(enable))
            if after != before:
                after.write(block)
            return before.hits, before.misses

        counts = self._connection.atomically(change, needs_records=True)
        self._counts_gets = bool(enable)
        return counts

    def volume(self) -> int:
        """The bytes of the entries. The files also hold deleted entries, until a compaction frees their space."""
        stats = self._connection.run_on_store(Store.stats)
        return stats.get("size_bytes", stats["live_bytes"])

    def memoize(
        self,
        name: str | None = None,
        typed: bool = False,
        expire: float | None = None,
        tag: Tag | None = None,
        *,
        ignore: Container[int | str] = (),
    ) -> Callable[[Callable[_P, _T]], Memoized[_P, _T]]:
        """A decorator that caches the results of a function or a coroutine function.

        An argument of an unsupported type raises TypeError. If a result is damaged or cannot be stored, the call
        computes and returns it, with a RuntimeWarning. A coroutine function uses the cache on the thread of its loop.

        A ``name`` helps in these cases:

        - An inner function compares its captured values at every call, which is slow for a large dictionary or array.
          Of objects of unsupported types, it compares the attributes of the first 64. If the values change during a
          call, the result is not stored, unless the program has only one thread and one task.
        - A top-level function of your own files includes the state of the objects in its defaults and decorators, as
          ``copy.copy`` finds it. No other process reuses the results if that state differs in each run. Nor does it if
          the state is hidden, as in an open file, or has over 1,000 objects; the logger ``pentad`` warns of that.

        Args:
            name: Functions with the same name share their results. By default, no two functions do.
            typed: Has no effect, because arguments of different types always differ.
            expire: The time to live of a result.
            tag: The tag of the results.
            ignore: The positions and the keywords of the arguments that are no part of the key.
        """
        if callable(name):
            raise TypeError("memoize needs parentheses: @cache.memoize()")
        return lambda function: memoized(self, function, name, expire, ignore, tag)

    def close(self) -> None:
        """Releases the files, once the calls of other threads have ended. The next call opens them again."""
        self._connection.current = None

    def __getitem__(self, key: object) -> Any:
        value = self.get(key, _ABSENT)
        if value is _ABSENT:
            raise KeyError(key)
        return value

    def __setitem__(self, key: object, value: object) -> None:
        self.set(key, value)

    def __delitem__(self, key: object) -> None:
        if not self.delete(key):
            raise KeyError(key)

    def __contains__(self, key: object) -> bool:
        return self._connection.read(lambda store: self._name(key) in store)

    def __len__(self) -> int:
        return self._connection.read(len)

    def __iter__(self) -> Iterator[Any]:
        return self._keys()

    def __reversed__(self) -> Iterator[Any]:
        return self._keys(reverse=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Cache {self.directory!r}>"

    def __getstate__(self) -> dict[str, object]:
        return dict(vars(self))

    def _encode_key(self, key: object) -> bytes:
        return _encode_key(key, self._key_dumps, self._reduce)

    def _get(self, encoded_key: bytes, default: object) -> object:
        name = _hashed(encoded_key) if len(encoded_key) > _KEY_BYTES_MAX else encoded_key
        if self._counts_gets:
            value = self._read(name, _ABSENT)
            self._count_get(is_hit=value is not _ABSENT)
            return default if value is _ABSENT else value
        # The fast path of `_read`, repeated here to save three calls.
        connection = self._connection
        current = connection.current
        if current is not None and not BLOCKS and monotonic() < connection.next_check:
            try:
                return current.store._get_decoded(name, default, self._loads, self._rebuild)
            except Error:
                connection.next_check = 0.0
        return self._read(name, default)

    def _read(self, name: bytes, default: object) -> object:
        return self._connection.read(lambda store: store._get_decoded(name, default, self._loads, self._rebuild))

    def _count_get(self, *, is_hit: bool) -> None:
        def count(block: Block) -> None:
            before = Statistics.of_block(block)
            before._replace(hits=before.hits + is_hit, misses=before.misses + (not is_hit)).write(block)

        # A get needs no space.
        with suppress(DiskFullError):
            self._connection.atomically(count, needs_records=True)

    def _name(self, key: object) -> bytes:
        """The key in the store."""
        name = self._encode_key(key)
        return _hashed(name) if len(name) > _KEY_BYTES_MAX else name

    def _entry(self, encoded_key: bytes, value: object, tag: Tag | None) -> tuple[bytes, bytes]:
        """The key and the value in the store."""
        if tag is None:
            data = _encode_value(value, self._dumps, self._reduce)
        else:
            data = encode_tagged(tag, value, self._dumps, self._reduce)
        if len(encoded_key) > _KEY_BYTES_MAX:
            return _hashed(encoded_key), data + encoded_key + len(encoded_key).to_bytes(_LENGTH_BYTES)
        return encoded_key, data

    def _put(self, encoded_key: bytes, value: object, expire: float | None, tag: Tag | None) -> None:
        name, data = self._entry(encoded_key, value, tag)
        try:
            self._connection.write(lambda store: store.put(name, data, ttl=_ttl(expire)))
        except DiskFullError as error:
            if not _exceeds_cache(error):
                raise
            self._connection.write(lambda store: store.delete(name))

    def _with_details(self, key: object, default: object, expire_time: bool, tag: bool, *, delete: bool) -> object:
        name = self._name(key)

        def read(block: Block) -> object:
            data = block.get(name)
            value = default if data is None else _decode(data, self._loads, self._rebuild)
            details: list[object] = []
            if expire_time:
                deadline = None if data is None else block.deadline(name)
                details.append(None if deadline is None else deadline.timestamp())
            if tag:
                details.append(tag_of(data))
            if delete:
                block.delete(name)
            return (value, *details) if details else value

        return self._connection.atomically(read)

    def _listed_data(self, name: bytes) -> bytes | None:
        """A damaged value would fail a block, so this reads the store unless the block has changed the entry."""
        block = self._connection.block()
        if block is not None and block.may_have_changed(name):
            return block.get(name)
        return self._connection.run_on_store(lambda store: store.get(name))

    def _has_tag(self, name: bytes, prefix: bytes) -> bool:
        try:
            data = self._listed_data(name)
        except DamagedError as error:
            report_unreadable(error, OnLoss.FORGET)
            return False
        return data is not None and data.startswith(prefix)

    def _delete_tagged(self, name: bytes, prefix: bytes) -> bool:
        """Another writer may have changed the tag since the search."""
        return self._connection.atomically(
            lambda block: (block.get(name) or b"").startswith(prefix) and block.delete(name)
        )

    def _creations(self) -> list[tuple[int, bytes]]:
        if (block := self._connection.block()) is not None:
            return list(creations(block.store, block, OnLoss.FORGET))
        return self._connection.run_on_store(lambda store: list(creations(store, None, OnLoss.FORGET)))

    def _keys(self, *, reverse: bool = False) -> Iterator[object]:
        """The readable keys, in the order of their creation."""
        names = [name for _, name in sorted(self._creations(), reverse=reverse)]
        return iter(list(self._decode_keys(names)))

    def _decode_keys(self, names: Iterable[bytes]) -> Iterator[object]:
        """Leaves out the keys that are gone. A cache also leaves out damaged ones, and those of a changed class."""
        for name in names:
            try:
                encoded_key = self._long_key(name) if name.startswith(_HASHED) else name
            except DamagedError as error:
                report_unreadable(error, self._ON_LOSS)
                continue
            if encoded_key is None:
                continue
            try:
                key = _decode(encoded_key, self._loads, self._rebuild)
            except Exception as error:
                # A codec may raise anything.
                report_unreadable(error, self._ON_LOSS)
            else:
                yield key

    def _long_key(self, name: bytes) -> bytes | None:
        data = self._listed_data(name)
        if data is None:
            return None
        length = int.from_bytes(data[-_LENGTH_BYTES:])
        return data[-_LENGTH_BYTES - length : -_LENGTH_BYTES]


def _sort_key(key: object) -> tuple[int, Any]:
    if type(key) is int or (type(key) is float and not math.isnan(key)):
        return 0, key
    if type(key) is str:
        return 1, key
    if type(key) is bytes:
        return 2, key
    return 3, 0


def _dump_key(dumps: Callable[[Any], bytes | str], loads: Callable[[Any], object], part: object) -> bytes | str:
    """A codec that loses the type would give different objects the same key."""
    data = dumps(part)
    loaded = type(loads(data))
    if loaded is not type(part):
        raise TypeError(
            f"a key of this cache cannot contain the type {type(part).__qualname__}, "
            f"because the codec reads it back as {loaded.__qualname__}"
        )
    return data


def _hashed(name: bytes) -> bytes:
    return _HASHED + hashlib.sha256(name).digest()


def _ttl(expire: float | None) -> float | None:
    return max(expire, 0) if expire is not None and expire < _SECONDS_MAX else None


def _exceeds_cache(error: DiskFullError) -> bool:
    """Only the message tells the bound from a full disk. The bound may be that of another process."""
    return "Eviction cannot make that much room" in str(error)
