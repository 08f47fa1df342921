"""``Cache``: the usual calls of diskcache, on a shared store that evicts.

``src/encoding.rs`` defines the bytes of keys and values. A long key is stored under its hash, and follows its value
together with its length.

Invariant: this module takes no lock, so a fork may come at any time.
"""

# ruff: noqa: ANN401 - the caller knows the types of the values
# ruff: noqa: ARG002 - `retry` and `typed` exist for the callers of diskcache

import hashlib
import os
import sys
import tempfile
from collections.abc import Callable, Container, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Any, Concatenate, Literal, NamedTuple, ParamSpec, Protocol, Self, TypeVar
from weakref import WeakValueDictionary

from pentad import _pentad
from pentad._errors import DamagedError, DiskFullError, Error, MismatchError, StoreNotFoundError
from pentad._memoize import Definition, Memoized, memoized
from pentad._pentad import Store, Transaction, _decode, _encode_key, _encode_value

_P = ParamSpec("_P")
_T = TypeVar("_T")

_SIZE_LIMIT_DEFAULT = 1 << 30
_SIZE_BOUND_MIN = 64 << 10
_KEY_BYTES_MAX = 512
_HASHED = b"#"
_LENGTH_BYTES = 8
# A longer time to live, about 300 years, means no deadline.
_SECONDS_MAX = 1e10
_ABSENT = object()
# Open files outlive their removal, so a cache in use looks at its directory this often.
_CHECK_SECONDS = 1.0

# The caches of one directory share a store, because a second store would send its writes through a socket.
_STORES: WeakValueDictionary[tuple[object, ...], Store] = WeakValueDictionary()


class _Codec(Protocol):
    def dumps(self, value: Any, /) -> bytes | str: ...
    def loads(self, data: Any, /) -> Any: ...


class _OpenStore(NamedTuple):
    store: Store
    identity: tuple[int, int] | None


class Cache:
    """A cache on the disk that threads and processes share. It has the usual calls of ``diskcache.Cache``.

    Keys and values consist of None, bool, int, float, str, bytes, list, tuple and dict. Nothing is pickled.
    ``expire`` is a number of seconds. ``retry`` has no effect, because every call waits for other writers.

    Args:
        directory: Created if it is missing, and may hold other files. By default, a new temporary directory.
        timeout: How many seconds an open waits for a program that has locked the cache.
        size_limit: The approximate bytes on the disk. The entries take up to half of them, and then the oldest writes
            are evicted. By default, the last limit of this directory, or 1 GiB.
        codec: An object with ``dumps`` and ``loads``, such as the module ``json``. It converts every value, and the
            parts of a key that have other types. Those must come back from ``loads`` with their type.
        durability: With "disk", every write waits for the disk, and so survives a power cut.
    """

    def __init__(
        self,
        directory: str | os.PathLike[str] | None = None,
        timeout: float = 60,
        *,
        size_limit: float | None = None,
        codec: _Codec | None = None,
        durability: Literal["disk", "os"] = "os",
    ) -> None:
        if size_limit is not None and not size_limit >= 0:
            raise ValueError(f"size_limit must be 0 bytes or more, not {size_limit}")
        # A module cannot travel to a worker process, but its functions can.
        self._dumps = None if codec is None else codec.dumps
        self._loads = None if codec is None else codec.loads
        self._key_dumps = None if codec is None else partial(_dump_key, codec.dumps, codec.loads)
        if directory is None:
            directory = tempfile.mkdtemp(prefix="pentad-")
        self._directory = Path(os.path.expandvars(directory)).expanduser().absolute()
        self._directory.mkdir(parents=True, exist_ok=True)
        self._path = self._directory / "cache.pentad"
        self._limit_file = self._directory / "cache.pentad.limit"
        self._size_limit = _remember_limit(self._limit_file, size_limit)
        self._timeout = timeout
        self._durability = durability
        self._current: _OpenStore | None = None
        self._next_check = 0.0
        self._definitions: dict[str, Definition] = {}
        self._open()

    @property
    def directory(self) -> str:
        """The absolute path of the directory."""
        return str(self._directory)

    @property
    def size_limit(self) -> int:
        """The approximate bytes that the cache may take on the disk."""
        return self._size_limit

    def get(self, key: object, default: Any = None, *, expire_time: bool = False, retry: bool = False) -> Any:
        """The value of a key, or ``default``. ``expire_time`` pairs it with its deadline as a timestamp, or None."""
        if expire_time:
            return self._with_deadline(key, default, delete=False)
        name = self._name(key)
        # The fast path of `_run`, repeated here to save a call.
        current = self._current
        if current is not None and monotonic() < self._next_check:
            try:
                return current.store._get_decoded(name, default, self._loads)
            except Error:
                self._next_check = 0.0
        return self._run(Store._get_decoded, name, default, self._loads)

    def set(self, key: object, value: object, expire: float | None = None, *, retry: bool = False) -> bool:
        """Stores a value, and returns True. A value that exceeds the cache counts as evicted at once."""
        self._put(_encode_key(key, self._key_dumps), value, expire)
        return True

    def add(self, key: object, value: object, expire: float | None = None, *, retry: bool = False) -> bool:
        """Stores a value if the key is absent, atomically. Returns whether the key was absent."""
        name, data = self._entry(_encode_key(key, self._key_dumps), value)
        try:
            return self._run(Store.compare_and_set, name, None, data, ttl=_ttl(expire))
        except DiskFullError as error:
            if not _exceeds_cache(error):
                raise
            return True

    def incr(self, key: object, delta: float = 1, default: float | None = 0, retry: bool = False) -> Any:
        """Adds to a number atomically, keeps its deadline, and returns the sum.

        An absent key counts as ``default``, or raises KeyError if that is None.
        """
        name = self._name(key)

        def increment(transaction: Transaction) -> Any:
            data = transaction.get(name)
            if data is None and default is None:
                raise KeyError(key)
            number: Any = default if data is None else _decode(data, self._loads)
            if isinstance(number, bool):
                raise TypeError("cannot increment a bool")
            total = number + delta
            transaction.put(*self._entry(_encode_key(key, self._key_dumps), total), ttl=transaction._deadline(name))
            return total

        return self._run(Store.transact, increment)

    def decr(self, key: object, delta: float = 1, default: float | None = 0, retry: bool = False) -> Any:
        """Like ``incr``, and subtracts."""
        return self.incr(key, -delta, default)

    def touch(self, key: object, expire: float | None = None, retry: bool = False) -> bool:
        """Gives a key a new time to live, or none. Returns whether the key exists."""
        return self._run(Store.expire, self._name(key), _ttl(expire))

    def pop(self, key: object, default: Any = None, expire_time: bool = False, *, retry: bool = False) -> Any:
        """Like ``get``, and deletes the key atomically."""
        pair = self._with_deadline(key, default, delete=True)
        return pair if expire_time else pair[0]

    def delete(self, key: object, retry: bool = False) -> bool:
        """Deletes a key, and returns whether it existed."""
        return self._run(Store.delete, self._name(key))

    def clear(self, retry: bool = False) -> int:
        """Deletes all entries, frees their space, and returns their number."""
        count = self._run(Store.delete_prefix, b"")
        self._run(Store.prune)
        self._run(Store.compact)
        return count

    def volume(self) -> int:
        """The approximate bytes that the cache takes on the disk."""
        return self._run(Store.stats)["disk_bytes"]

    def memoize(
        self,
        name: str | None = None,
        typed: bool = False,
        expire: float | None = None,
        *,
        ignore: Container[int | str] = (),
    ) -> Callable[[Callable[_P, _T]], Memoized[_P, _T]]:
        """A decorator that caches the results of a function or a coroutine function.

        Args:
            name: Functions with the same name share their results. By default, the module and the qualified name.
            typed: Has no effect, because arguments of different types always differ.
            expire: The time to live of a result.
            ignore: The positions and the keywords of the arguments that are no part of the key.
        """
        if callable(name):
            raise TypeError("memoize needs parentheses: @cache.memoize()")
        return lambda function: memoized(self, function, name, expire, ignore)

    def close(self) -> None:
        """Releases the files, once the calls of other threads have ended. The next call opens them again."""
        self._current = None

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
        return self._run(Store.__contains__, self._name(key))

    def __len__(self) -> int:
        return self._run(len)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._keys())

    def __reversed__(self) -> Iterator[Any]:
        return reversed(self._keys())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Cache {self.directory!r}>"

    def __getstate__(self) -> dict[str, object]:
        # Through the handle of the store, a worker opens the files once for all its tasks.
        return {**vars(self), "_current": self._open(), "_next_check": 0.0, "_definitions": {}}

    def _run(self, call: Callable[Concatenate[Store, _P], _T], *args: _P.args, **keywords: _P.kwargs) -> _T:
        """Makes a call on the store. If that was removed, repeats the call on a new one."""
        current = self._current
        if current is None or monotonic() >= self._next_check:
            current = self._open()
        try:
            return call(current.store, *args, **keywords)
        except (StoreNotFoundError, MismatchError):
            _STORES.pop(self._store_key(current.identity), None)
            self._current = None
        except Error:
            if not self._is_removed(current):
                raise
        return call(self._open().store, *args, **keywords)

    def _open(self) -> _OpenStore:
        current = self._current
        if current is None or self._is_removed(current):
            current = self._current = self._find_store()
        self._next_check = monotonic() + _CHECK_SECONDS
        return current

    def _is_removed(self, current: _OpenStore) -> bool:
        return current.identity is None or current.identity != _identity(self._path)

    def _store_key(self, identity: object) -> tuple[object, ...]:
        return identity, os.getpid(), self._size_limit, self._durability

    def _find_store(self) -> _OpenStore:
        identity = _identity(self._path)
        if identity is not None and (store := _STORES.get(self._store_key(identity))) is not None:
            return _OpenStore(store, identity)
        self._directory.mkdir(parents=True, exist_ok=True)
        if not self._limit_file.exists():
            _remember_limit(self._limit_file, self._size_limit)
        try:
            store = _pentad.open(
                self._path,
                shared=sys.platform != "win32",
                durability=self._durability,
                lock_timeout=self._timeout,
                keep_commits=0,
                # The other half is for the garbage that waits for a compaction.
                size_max=max(self._size_limit // 2, _SIZE_BOUND_MIN),
                evict=True,
            )
        except DamagedError as error:
            error.add_note(f"To start with an empty cache, remove {self._path}")
            raise
        identity = _identity(self._path)
        _STORES[self._store_key(identity)] = store
        return _OpenStore(store, identity)

    def _name(self, key: object) -> bytes:
        """The key in the store."""
        name = _encode_key(key, self._key_dumps)
        return _hashed(name) if len(name) > _KEY_BYTES_MAX else name

    def _entry(self, encoded_key: bytes, value: object) -> tuple[bytes, bytes]:
        """The key and the value in the store."""
        data = _encode_value(value, self._dumps)
        if len(encoded_key) > _KEY_BYTES_MAX:
            return _hashed(encoded_key), data + encoded_key + len(encoded_key).to_bytes(_LENGTH_BYTES)
        return encoded_key, data

    def _put(self, encoded_key: bytes, value: object, expire: float | None) -> None:
        name, data = self._entry(encoded_key, value)
        try:
            self._run(lambda store: store.put(name, data, ttl=_ttl(expire)))
        except DiskFullError as error:
            if not _exceeds_cache(error):
                raise
            self._run(Store.delete, name)

    def _with_deadline(self, key: object, default: object, *, delete: bool) -> tuple[object, float | None]:
        name = self._name(key)

        def read(transaction: Transaction) -> tuple[object, float | None]:
            data = transaction.get(name)
            if data is None:
                return default, None
            deadline = transaction._deadline(name)
            if delete:
                transaction.delete(name)
            return _decode(data, self._loads), None if deadline is None else deadline.timestamp()

        return self._run(Store.transact, read)

    def _keys(self) -> list[object]:
        """All keys, in the order of their creation."""
        keys = []
        with self._run(Store.snapshot) as snapshot:
            for name in snapshot:
                info = snapshot.info(name)
                assert info is not None, "a snapshot does not change"
                keys.append((info.created, _long_key(snapshot[name]) if name.startswith(_HASHED) else name))
        return [_decode(key, self._loads) for _, key in sorted(keys)]


def _identity(path: Path) -> tuple[int, int] | None:
    """The inode of the store. Its open files keep a later directory from getting the same one."""
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return status.st_dev, status.st_ino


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


def _long_key(data: bytes) -> bytes:
    length = int.from_bytes(data[-_LENGTH_BYTES:])
    return data[-_LENGTH_BYTES - length : -_LENGTH_BYTES]


def _ttl(expire: float | None) -> float | None:
    return max(expire, 0) if expire is not None and expire < _SECONDS_MAX else None


def _exceeds_cache(error: DiskFullError) -> bool:
    """Only the message tells the bound from a full disk. The bound may be that of another process."""
    return "Eviction cannot make that much room" in str(error)


def _remember_limit(file: Path, limit: float | None) -> int:
    """Records a limit, or reads the last one. The store must know it before the open, to size its files."""
    recorded = _SIZE_LIMIT_DEFAULT
    # A power cut can leave the file empty.
    with suppress(FileNotFoundError, ValueError):
        recorded = int(file.read_bytes())
    wanted = recorded if limit is None else int(min(limit, sys.maxsize))
    if wanted != recorded:
        draft = file.with_suffix(f".{os.urandom(8).hex()}")
        draft.write_text(f"{wanted}\n")
        draft.replace(file)
    return wanted
