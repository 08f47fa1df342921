"""Stores for asyncio: ``db = await pentad.aio.open("data")``.

Short point reads of a directory run on the thread of the loop. Writes, which may wait for a lock, run on threads
of their own. Every other call runs in the default executor of the loop. A cancelled call may still take effect.
"""

from __future__ import annotations

import asyncio
import inspect
import itertools
import threading
from collections import deque
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Coroutine,
    Hashable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager
from contextvars import copy_context
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, Concatenate, Generic, Literal, ParamSpec, Self, TypeVar, overload

import pentad
from pentad._async_feed import Feed
from pentad._async_lanes import lanes
from pentad._async_open import open_on_thread
from pentad._async_watch import Watch

if TYPE_CHECKING:
    from typing_extensions import Buffer

    from pentad._pentad import _Key, _Path, _Seconds

__all__ = [
    "ContinuousBackup",
    "Feed",
    "Range",
    "Reader",
    "Snapshot",
    "Store",
    "Transaction",
    "Watch",
    "backups",
    "change_encryption_key",
    "connect",
    "in_memory",
    "new_encryption_key",
    "open",
    "remove_backups",
    "restore",
    "verify_backups",
]

_P = ParamSpec("_P")
_T = TypeVar("_T")
_U = TypeVar("_U")
_Row = TypeVar("_Row", bound=bytes | tuple[bytes, bytes])
_Reader = TypeVar("_Reader", bound=pentad.Reader)

# An iteration reads up to this much in one call of the executor.
_CHUNK_ROWS = 1024
_CHUNK_BYTES = 256 << 10
_FIRST_CHUNK_ROWS = 16

# The loop itself reads at most this many keys in one call.
_QUICK_KEYS_MAX = 128
# Reads on the thread of the loop never suspend, so every 64th lets the other tasks run.
_must_yield = itertools.cycle([False] * 63 + [True]).__next__

# A task in `begin_write` makes all its calls on a thread of its own. The writes that wait for its lock may fill their
# lane. The store also recognises the holder of a lock by its thread.
_OWN_THREADS: dict[object, ThreadPoolExecutor] = {}


async def _on_thread(call: Callable[[], _T], task: object, lane: Hashable | None) -> _T:
    """Runs a call of ``task``. A call that may wait for a lock names its ``lane``."""
    if task in _OWN_THREADS:
        context = copy_context()
        return await asyncio.get_running_loop().run_in_executor(_OWN_THREADS[task], lambda: context.run(call))
    if lane is not None:
        return await lanes().write(lane, call)
    return await asyncio.to_thread(call)


def _lane(store: pentad.Store, namespaces: Iterable[str] | None = None) -> Hashable:
    """The lane of the calls that wait for the locks on ``namespaces``; by default, on the namespace of ``store``."""
    root, name = store._lock_scope
    return root, frozenset([name] if namespaces is None else namespaces)


@contextmanager
def _own_thread() -> Iterator[None]:
    task = asyncio.current_task()
    if task in _OWN_THREADS:
        yield
        return
    _OWN_THREADS[task] = ThreadPoolExecutor(1, "pentad-lock")
    try:
        yield
    finally:
        _OWN_THREADS.pop(task).shutdown(wait=False)


class _Wrapper(Generic[_T]):
    def __init__(self, blocking: _T) -> None:
        self.blocking = blocking

    def __repr__(self) -> str:
        return f"pentad.aio.{type(self).__name__}({self.blocking!r})"

    async def _run(self, call: Callable[[], _U], lane: Hashable | None = None) -> _U:
        return await _on_thread(call, asyncio.current_task(), lane)


def _awaitable(method: Callable[Concatenate[Any, _P], _T]) -> Callable[Concatenate[Any, _P], Coroutine[Any, Any, _T]]:
    @wraps(method)
    async def call(self: _Wrapper[Any], /, *args: _P.args, **kwargs: _P.kwargs) -> _T:
        return await self._run(lambda: method(self.blocking, *args, **kwargs))

    return call


def _write(method: Callable[Concatenate[Any, _P], _T]) -> Callable[Concatenate[Any, _P], Coroutine[Any, Any, _T]]:
    """Like ``_awaitable``, for a method of a store that may wait for the lock on its namespace."""

    @wraps(method)
    async def call(self: Store, /, *args: _P.args, **kwargs: _P.kwargs) -> _T:
        return await self._run(lambda: method(self.blocking, *args, **kwargs), _lane(self.blocking))

    return call


class _Rows(AsyncGenerator[_Row, None]):
    """The rows of one view. A real generator would end in silence after an error or a cancelled wait."""

    def __init__(self, source: _Wrapper[Any], begin: Callable[[], Iterator[_Row]]) -> None:
        self._source = source
        self._begin: Callable[[], Iterator[_Row]] = begin
        self._rows: Iterator[_Row] | None = None
        self._chunk: deque[_Row] = deque()
        # A commit also depends on the rows that were read ahead, so a transaction begins with one.
        self._rows_max = 1 if isinstance(source, Transaction) else _FIRST_CHUNK_ROWS
        self._growth = 2 if isinstance(source, Transaction) else 8
        # A cancelled read keeps running, and the next one waits for its rows.
        self._lock = threading.Lock()

    def _fill(self) -> bool:
        """Reads some rows, and returns False at the end."""
        with self._lock:
            chunk = self._chunk
            if chunk:
                return True
            if self._rows is None:
                self._rows = self._begin()
            count = size = 0
            try:
                for row in self._rows:
                    chunk.append(row)
                    count += 1
                    size += len(row[0]) + len(row[1]) if isinstance(row, tuple) else len(row)
                    if count == self._rows_max or size >= _CHUNK_BYTES:
                        break
            except pentad.Error:
                # The rows before the error come first. The next read raises it again.
                if count == 0:
                    raise
            self._rows_max = min(self._growth * self._rows_max, _CHUNK_ROWS)
            return count > 0

    async def __anext__(self) -> _Row:
        while not self._chunk:
            if not await self._source._run(self._fill):
                raise StopAsyncIteration
        return self._chunk.popleft()

    async def asend(self, _: None, /) -> _Row:
        return await anext(self)

    async def athrow(self, error: type[BaseException] | BaseException, /, *_: object) -> _Row:
        """Ends the iteration and releases its view; ``aclose`` calls this."""
        self._rows, self._chunk = iter(()), deque()
        raise error


class Range(_Wrapper["pentad.Range[_Row]"], Generic[_Row]):
    """The rows between two keys, for ``async for``. Each iteration sees one snapshot."""

    count = _awaitable(pentad.Range.__len__)
    estimate = _awaitable(pentad.Range.estimate)
    to_array = _awaitable(pentad.Range.to_array)

    def __aiter__(self) -> AsyncIterator[_Row]:
        return _Rows(self, self.blocking.__iter__)

    def reversed(self) -> AsyncIterator[_Row]:
        """The rows in descending order."""
        return _Rows(self, self.blocking.__reversed__)

    async def page(
        self, limit: int, token: bytes | None = None, *, reverse: bool = False
    ) -> tuple[list[_Row], bytes | None]:
        """Some rows, and the token for the next page; see ``pentad.Range.page``."""
        return await self._run(lambda: self.blocking.page(limit, token, reverse=reverse))

    def keys(self) -> Range[bytes]:
        """Only the keys. Values are not read."""
        return Range(self.blocking.keys())

    def values(self) -> Range[bytes]:
        """Only the values."""
        return Range(self.blocking.values())


_Source = TypeVar("_Source", bound=pentad.Reader | pentad.Transaction)


class _Lookups(_Wrapper[_Source]):
    async def _read(self, keys: Sequence[_Key], method: Callable[..., _U], *args: object) -> _U:
        """Calls a method that reads the values of ``keys``, without the executor if that is quick."""
        if _must_yield():
            await asyncio.sleep(0)
        if self.blocking._is_quick(keys):
            return method(*args)
        return await self._run(partial(method, *args))

    @overload
    async def get(self, key: _Key, default: None = None, /) -> bytes | None: ...
    @overload
    async def get(self, key: _Key, default: _T, /) -> bytes | _T: ...
    async def get(self, key: _Key, default: object = None, /) -> object:
        """The value of a key, or ``default`` if the key is absent."""
        return await self._read((key,), self.blocking.get, key, default)

    async def contains(self, key: _Key, /) -> bool:
        """Whether the key exists."""
        return await self._read((), self.blocking.__contains__, key)

    async def get_many(self, keys: Iterable[_Key], /) -> list[bytes | None]:
        """The values of many keys in the given order, with None for absent keys. All come from one snapshot."""
        if isinstance(keys, list | tuple) and len(keys) <= _QUICK_KEYS_MAX:
            return await self._read(keys, self.blocking.get_many, keys)
        return await self._run(lambda: self.blocking.get_many(keys))


class Reader(_Lookups[_Reader]):
    """The reads that stores and snapshots have in common. ``blocking`` is the wrapped object."""

    count = _awaitable(pentad.Reader.__len__)
    get_file = _awaitable(pentad.Reader.get_file)
    get_array = _awaitable(pentad.Reader.get_array)
    close = _awaitable(pentad.Reader.close)

    async def view(self, key: _Key, /) -> memoryview | None:
        """The value of a key without a copy; see ``pentad.Reader.view``."""
        return await self._read((key,), self.blocking.view, key)

    async def info(self, key: _Key, /) -> pentad.EntryInfo | None:
        """Size, version and deadline of an entry, or None if the key is absent. The value is not read."""
        return await self._read((), self.blocking.info, key)

    async def sequence(self) -> int:
        """The number of the last commit that is visible here."""
        return await self._read((), lambda: self.blocking.sequence)

    def range(self, start: _Key | None = None, stop: _Key | None = None) -> Range[tuple[bytes, bytes]]:
        """The rows with keys from ``start`` (inclusive) to ``stop`` (exclusive)."""
        return Range(self.blocking.range(start, stop))

    def prefix(self, prefix: _Key, /) -> Range[tuple[bytes, bytes]]:
        """The rows whose keys begin with ``prefix``."""
        return Range(self.blocking.prefix(prefix))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class Snapshot(Reader[pentad.Snapshot]):
    """A read-only view of a store at one commit."""

    async def find_namespace(self, name: str, /) -> Snapshot | None:
        """A snapshot of a namespace at the same commit, or None if it did not exist."""
        found = await self._run(lambda: self.blocking.find_namespace(name))
        return None if found is None else Snapshot(found)


class Transaction(_Lookups[pentad.Transaction]):
    """Reads and writes that take effect together; see ``Store.transaction``."""

    put = _awaitable(pentad.Transaction.put)
    put_file = _awaitable(pentad.Transaction.put_file)
    increment = _awaitable(pentad.Transaction.increment)
    delete = _awaitable(pentad.Transaction.delete)
    expire = _awaitable(pentad.Transaction.expire)
    deadline = _awaitable(pentad.Transaction.deadline)
    count = _awaitable(pentad.Transaction.count)
    first = _awaitable(pentad.Transaction.first)
    last = _awaitable(pentad.Transaction.last)
    pop_first = _awaitable(pentad.Transaction.pop_first)
    pop_last = _awaitable(pentad.Transaction.pop_last)
    delete_range = _awaitable(pentad.Transaction.delete_range)
    delete_prefix = _awaitable(pentad.Transaction.delete_prefix)
    in_namespace = _awaitable(pentad.Transaction.in_namespace)
    discard = _awaitable(pentad.Transaction.discard)
    acknowledge = _awaitable(pentad.Transaction.acknowledge)

    def __init__(self, blocking: pentad.Transaction) -> None:
        super().__init__(blocking)
        self._lock = threading.Lock()
        # The calls in the executor. A read on the loop must not overtake them.
        self._calls = 0
        # The task that began the transaction. Its subtasks may use the transaction too.
        self._task: object = None
        # The store that began the transaction, if the commit may wait for a lock there.
        self._store: pentad.Store | None = None

    async def commit(self, *, durability: Literal["disk", "os"] | None = None) -> int | None:
        """Commits the transaction; see ``pentad.Transaction.commit``."""
        return await self._run(lambda: self.blocking.commit(durability=durability), await self._commit_lane())

    async def _commit_lane(self) -> Hashable | None:
        """The lane of the commit; None if it waits for no lock."""
        if self._store is None:
            return None
        namespaces = await self._run(self.blocking._written_namespaces)
        return _lane(self._store, namespaces) if namespaces else None

    async def sequence(self) -> int:
        """The number of the last commit that the transaction sees."""
        return await self._run(lambda: self.blocking.sequence)

    async def _run(self, call: Callable[[], _U], lane: Hashable | None = None) -> _U:
        def locked() -> _U:
            # A transaction takes one call at a time, and a cancelled call keeps running.
            with self._lock:
                return call()

        self._calls += 1
        try:
            return await _on_thread(locked, self._task, lane)
        finally:
            self._calls -= 1

    async def _read(self, keys: Sequence[_Key], method: Callable[..., _U], *args: object) -> _U:
        # Here the executor takes the place of the pause, in which a later call could overtake this read.
        if not _must_yield() and self._calls == 0 and self._lock.acquire(blocking=False):
            try:
                if self.blocking._is_quick(keys):
                    return method(*args)
            finally:
                self._lock.release()
        return await self._run(partial(method, *args))

    def range(
        self, start: _Key | None = None, stop: _Key | None = None, *, reverse: bool = False
    ) -> AsyncIterator[tuple[bytes, bytes]]:
        """The rows from ``start`` (inclusive) to ``stop`` (exclusive). The commit depends on the whole range."""
        return _Rows(self, lambda: self.blocking.range(start, stop, reverse=reverse))

    def prefix(self, prefix: _Key, /, *, reverse: bool = False) -> AsyncIterator[tuple[bytes, bytes]]:
        """The rows whose keys begin with ``prefix``; see ``range``."""
        return _Rows(self, lambda: self.blocking.prefix(prefix, reverse=reverse))


@asynccontextmanager
async def _block_of(transaction: Transaction) -> AsyncIterator[None]:
    """Commits ``transaction`` at the end of the block, or discards it after an exception."""
    transaction._task = asyncio.current_task()
    try:
        yield
        lane = await transaction._commit_lane()
    except BaseException:
        await transaction.discard()
        raise
    await transaction._run(lambda: transaction.blocking.__exit__(None, None, None), lane)


class ContinuousBackup(_Wrapper[pentad.ContinuousBackup]):
    """A running backup. It ends with ``stop``, with its ``async with`` block, or with its store."""

    flush = _awaitable(pentad.ContinuousBackup.flush)
    stop = _awaitable(pentad.ContinuousBackup.stop)

    @property
    def sequence(self) -> int | None:
        """See ``pentad.ContinuousBackup.sequence``."""
        return self.blocking.sequence

    @property
    def lag(self) -> float:
        """See ``pentad.ContinuousBackup.lag``."""
        return self.blocking.lag

    @property
    def last_error(self) -> pentad.Error | None:
        """See ``pentad.ContinuousBackup.last_error``."""
        return self.blocking.last_error

    @property
    def last_warning(self) -> str | None:
        """See ``pentad.ContinuousBackup.last_warning``."""
        return self.blocking.last_warning

    @property
    def failures(self) -> int:
        """See ``pentad.ContinuousBackup.failures``."""
        return self.blocking.failures

    @property
    def gaps(self) -> int:
        """See ``pentad.ContinuousBackup.gaps``."""
        return self.blocking.gaps

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()


class Store(Reader[pentad.Store]):
    """A store whose calls are coroutines. ``Store(pentad.open(...))`` wraps an open store, and needs no loop."""

    put = _write(pentad.Store.put)
    delete = _write(pentad.Store.delete)
    delete_prefix = _write(pentad.Store.delete_prefix)
    clear = _write(pentad.Store.clear)
    popitem = _write(pentad.Store.popitem)
    setdefault = _write(pentad.Store.setdefault)
    compare_and_set = _write(pentad.Store.compare_and_set)
    increment = _write(pentad.Store.increment)
    expire = _write(pentad.Store.expire)
    replace = _write(pentad.Store.replace)
    put_file = _write(pentad.Store.put_file)
    put_array = _write(pentad.Store.put_array)
    namespaces = _awaitable(pentad.Store.namespaces)
    drop_namespace = _write(pentad.Store.drop_namespace)
    tables = _awaitable(pentad.Store.tables)
    drop_table = _write(pentad.Store.drop_table)
    restored_at = _awaitable(pentad.Store.restored_at)
    capabilities = _awaitable(pentad.Store.capabilities)
    oldest_batch = _awaitable(pentad.Store.oldest_batch)
    prune = _awaitable(pentad.Store.prune)
    backup = _awaitable(pentad.Store.backup)
    sync = _awaitable(pentad.Store.sync)
    compact = _awaitable(pentad.Store.compact)
    verify = _awaitable(pentad.Store.verify)
    stats = _awaitable(pentad.Store.stats)

    async def pop(self, key: _Key, /, *default: _T) -> bytes | _T:
        """Deletes a key and returns its value. An absent key gives ``default``, or raises KeyError without one."""
        return await self._run(lambda: self.blocking.pop(key, *default), _lane(self.blocking))

    async def update(
        self, entries: Mapping[Any, Buffer] | Iterable[tuple[_Key, Buffer]] = (), /, **more: Buffer
    ) -> None:
        """Stores all entries of a mapping, or of an iterable of (key, value), in one commit."""
        await self._run(lambda: self.blocking.update(entries, **more), _lane(self.blocking))

    @asynccontextmanager
    async def batch(self) -> AsyncIterator[pentad.Batch]:
        """A batch that is committed at the end of an ``async with`` block. Its writes need no ``await``."""
        batch = self.blocking.batch()
        yield batch
        await self._run(lambda: batch.__exit__(None, None, None), _lane(self.blocking))

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[Transaction]:
        """A transaction that is committed at the end of an ``async with`` block, or raises ConflictError there."""
        transaction = Transaction(await self._run(self.blocking.transaction))
        transaction._store = self.blocking
        async with _block_of(transaction):
            yield transaction

    @asynccontextmanager
    async def begin_write(self, *others: str) -> AsyncIterator[Transaction]:
        """Like ``transaction``, but other writes wait for it; see ``pentad.Store.begin_write``."""
        task = asyncio.current_task()
        has_lock = task in _OWN_THREADS
        with _own_thread():
            begun: list[pentad.Transaction] = []

            def begin() -> pentad.Transaction:
                begun.append(self.blocking.begin_write(*others))
                return begun[0]

            def release() -> None:
                if begun:
                    begun[0].discard()

            thread = _OWN_THREADS[task]
            try:
                if has_lock:
                    # In a lane, the store could not notice that the task waits for its own lock.
                    transaction = Transaction(await self._run(begin))
                else:
                    # The thread starts only when the request is the first of its lane.
                    lane = _lane(self.blocking), frozenset(others)
                    transaction = Transaction(await lanes().lock(lane, thread, begin))
                async with _block_of(transaction):
                    yield transaction
            finally:
                # A cancellation can skip the end of the transaction, or come before it has its lock.
                thread.submit(release)

    async def transact(self, function: Callable[[pentad.Transaction], _T], /) -> _T:
        """Runs a plain function in a transaction, on a thread, and repeats it after a conflict."""

        def attempt(transaction: pentad.Transaction) -> _T:
            result = function(transaction)
            if inspect.iscoroutine(result):
                result.close()
                raise TypeError("transact takes a plain function; a coroutine uses `async with db.transaction()`")
            return result

        # The function may only read, so it does not queue behind the plain writes.
        return await self._run(lambda: self.blocking.transact(attempt), ("transact", _lane(self.blocking)))

    async def snapshot(self) -> Snapshot:
        """A snapshot of the current state."""
        return Snapshot(await self._run(self.blocking.snapshot))

    async def at(self, sequence: int, /) -> Snapshot:
        """The store as it was after the commit ``sequence``."""
        return Snapshot(await self._run(lambda: self.blocking.at(sequence)))

    async def backup_continuously(
        self,
        to: _Path,
        *,
        keep: int | None = None,
        keep_for: _Seconds | None = None,
        interval: _Seconds | None = None,
        encryption_key_file: _Path | None = None,
    ) -> ContinuousBackup:
        """See ``pentad.Store.backup_continuously``."""
        start = partial(
            self.blocking.backup_continuously,
            to,
            keep=keep,
            keep_for=keep_for,
            interval=interval,
            encryption_key_file=encryption_key_file,
        )
        return ContinuousBackup(await open_on_thread(to, start, pentad.ContinuousBackup.stop))

    async def namespace(self, name: str, /) -> Store:
        """A separate keyspace in the same store, created if it does not exist."""
        return Store(await self._run(lambda: self.blocking.namespace(name), ("create", _lane(self.blocking, [name]))))

    async def find_namespace(self, name: str, /) -> Store | None:
        """Like ``namespace``, but returns None if it does not exist."""
        found = await self._run(lambda: self.blocking.find_namespace(name))
        return None if found is None else Store(found)

    async def feed(self, name: str, prefix: _Key, /) -> Feed:
        """Opens a named feed; see ``pentad.Store.feed``."""
        return Feed(await self._run(lambda: self.blocking.feed(name, prefix)))

    acknowledge = _awaitable(pentad.Store.acknowledge)
    drop_feed = _awaitable(pentad.Store.drop_feed)
    history_id = _awaitable(pentad.Store.history_id)

    async def watch(
        self, prefix: _Key | None = None, *, key: _Key | None = None, start: int | None = None, previous: bool = False
    ) -> Watch:
        """Changes as they are committed; see ``pentad.Store.watch``."""
        return await self._run(lambda: Watch(self.blocking.watch(prefix, key=key, start=start, previous=previous)))


def _opener(function: Callable[_P, pentad.Store]) -> Callable[_P, Coroutine[Any, Any, Store]]:
    @wraps(function, assigned=("__name__", "__qualname__", "__doc__"))
    async def call(*args: _P.args, **kwargs: _P.kwargs) -> Store:
        # A store in memory has no address.
        address: Any = args[0] if args else kwargs.get("path", "")
        return Store(await open_on_thread(address, partial(function, *args, **kwargs), pentad.Store.close))

    return call


open = _opener(pentad.open)  # noqa: A001 - as `pentad.open`
connect = _opener(pentad.connect)
in_memory = _opener(pentad.in_memory)


def _in_executor(function: Callable[_P, _T]) -> Callable[_P, Coroutine[Any, Any, _T]]:
    @wraps(function)
    async def call(*args: _P.args, **kwargs: _P.kwargs) -> _T:
        return await asyncio.to_thread(function, *args, **kwargs)

    return call


backups = _in_executor(pentad.backups)
change_encryption_key = _in_executor(pentad.change_encryption_key)
new_encryption_key = _in_executor(pentad.new_encryption_key)
remove_backups = _in_executor(pentad.remove_backups)
restore = _in_executor(pentad.restore)
verify_backups = _in_executor(pentad.verify_backups)
