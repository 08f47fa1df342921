"""``Connection``: keeps the store of a cache open, and opens it again after a removal or a close.

Invariant: this module takes no lock, so a fork may come at any time.
"""

import os
import sys
from collections.abc import Callable
from contextlib import ContextDecorator, suppress
from contextvars import ContextVar
from pathlib import Path
from threading import get_ident
from time import monotonic
from typing import Literal, NamedTuple, Self, TypeVar
from weakref import WeakValueDictionary, ref

from pentad import _pentad
from pentad._caching.block import RECORDS, Block
from pentad._caching.limit import LIMIT_DEFAULT, LIMIT_MAX, bound_of, evicts, limit_of
from pentad._caching.recovery import OnLoss, open_or_replace
from pentad._caching.release import register, release_for_descriptors
from pentad._errors import (
    DamagedError,
    Error,
    LockedError,
    NotAStoreError,
    PoisonedError,
    StorageError,
    StoreNotFoundError,
)
from pentad._pentad import Store, _BlockScope

_T = TypeVar("_T")
_Identity = tuple[int, int, bytes] | None

# Open files outlive their removal, so a cache in use looks at its directory this often.
_CHECK_SECONDS = 1.0
# The random id in the file `identity`; see docs/format.md.
_STORE_ID = slice(48, 64)
# This file marks the directory of an index. It is beside the store, so that it outlives damage and a repair.
_INDEX_MARK = "cache.pentad.index"

# By directory, process and thread. All caches of one directory join the block of their thread. After Ctrl-C, a block
# that has ended may still be here.
BLOCKS: dict[tuple[Path, int, int], Block] = {}
# The tasks of a loop share a thread. A block is here only for its own task, and for those that start inside it.
_OWN_BLOCKS: ContextVar[tuple[ref[Block], ...]] = ContextVar("pentad_blocks", default=())


class _OpenStore(NamedTuple):
    store: Store
    identity: _Identity


class Connection:
    """The store at ``path``. Without a ``limit``, the store keeps the one that it has recorded.

    In the directory of an index, every connection has no limit and keeps a damaged store.

    Attributes:
        limit: The limit of the last open. It applies while this store leads.
        keeps_order: Whether the writes update the order of an index.
    """

    def __init__(
        self, path: Path, limit: int | None, timeout: float, durability: Literal["disk", "os"], on_loss: OnLoss
    ) -> None:
        self.path = path
        self.real_path = path.resolve()
        self._timeout = timeout
        self._durability = durability
        self._on_loss = on_loss
        self._own_limit = limit
        self._is_overruled = False
        self._index_id: bytes | None = None
        self.limit = LIMIT_DEFAULT if limit is None else limit
        self.current: _OpenStore | None = None
        self.next_check = 0.0
        self.keeps_order = False
        self.open()

    def __getstate__(self) -> dict[str, object]:
        # Through the handle of the store, a worker opens the files once for all its tasks.
        current = self.open() if _can_share() else None
        return {**vars(self), "current": current, "next_check": 0.0}

    def set_limit(self, limit: int) -> None:
        """A store takes its bound at the open, so another bound needs another open."""
        if self.block_for_write() is not None:
            raise RuntimeError("cannot change size_limit inside a transaction")
        old_limit = self._own_limit
        self._own_limit = limit
        if bound_of(limit) == bound_of(self.limit):
            self.limit = limit
        else:
            self.current = None
        try:
            self.open()
        except LockedError:
            self._own_limit = old_limit
            raise

    def limit_in_force(self) -> int:
        """The limit of the leading store, which may be that of another cache."""
        bound = self._leading_bound(self.open().store) if self._is_overruled else None
        if bound is not None and bound != bound_of(self.limit):
            return limit_of(bound, self.path)
        self._is_overruled = False
        return self.limit

    def block(self) -> Block | None:
        """The running transaction of this thread, unless it belongs to another task."""
        block = self._block_of_thread()
        return block if block is not None and ref(block) in _OWN_BLOCKS.get() else None

    def block_for_write(self) -> Block | None:
        """Like ``block``. A task cannot wait for another one of its thread, so the block of that one is an error."""
        block = self._block_of_thread()
        if block is not None and ref(block) not in _OWN_BLOCKS.get():
            raise RuntimeError(
                f"another task of this thread awaits inside transact() of {self.path.parent}; "
                "move the await out of that block, or run the block with asyncio.to_thread"
            )
        return block

    def _block_of_thread(self) -> Block | None:
        if not BLOCKS:
            return None
        key = self.block_key()
        block = BLOCKS.get(key)
        if block is not None and not block.is_running:
            del BLOCKS[key]
            return None
        return block

    def block_key(self) -> tuple[Path, int, int]:
        """The place of this thread's block in ``BLOCKS``."""
        return self.real_path, os.getpid(), get_ident()

    def commit(self, block: Block, current: _OpenStore | None) -> None:
        """Commits a block that has begun on the store ``current``."""
        try:
            block.entries().commit()
        except Error as error:
            if current is None:
                raise
            if _needs_new_open(error):
                self._reopen(current)
            if self._on_loss is OnLoss.RAISE or not self.is_removed(current):
                raise
            # The writes are forgotten together with the other entries.
            self.current = None

    def read(self, call: Callable[[Store | Block], _T]) -> _T:
        """Makes a call on the transaction of this thread, or else on the store."""
        if BLOCKS and (block := self.block()) is not None:
            return call(block)
        return self.run_on_store(call)

    def write(self, call: Callable[[Store | Block], _T]) -> _T:
        """Like ``read``. An index needs a transaction for each write."""
        if self.keeps_order or (BLOCKS and self.block_for_write() is not None):
            return self.atomically(call)
        return self.run_on_store(call)

    def atomically(self, call: Callable[[Block], _T], *, needs_records: bool = False) -> _T:
        """Makes a call on the transaction of this thread, or else on a new one, which may run several times."""

        def run(block: Block) -> _T:
            if self.keeps_order:
                block.keep_order()
            return call(block)

        def run_alone(store: Store) -> _T:
            if needs_records or self.keeps_order:
                store.namespace(RECORDS)
            return store.transact(lambda transaction: run(Block(store, transaction)))

        block = self.block_for_write()
        return self.run_on_store(run_alone) if block is None else run(block)

    def run_on_store(self, call: Callable[[Store], _T]) -> _T:
        """Makes a call on the store. Repeats the call after a close, or a removal of the store."""
        current = self.current
        if current is None or monotonic() >= self.next_check:
            current = self.open()
        try:
            return call(current.store)
        except Error as error:
            if _needs_new_open(error):
                self._reopen(current)
                # The same store may have the write already.
                if not self.is_removed(current):
                    raise
            elif not self.is_removed(current) and _is_open(current.store):
                raise
            else:
                self.current = None
        return call(self.open().store)

    def _reopen(self, failed: _OpenStore) -> None:
        with suppress(Error):
            failed.store.close()
        self.current = None
        self.open()

    def open(self) -> _OpenStore:
        """The store that is in the directory now."""
        current = self.current
        if current is None or current.store.closed or self.is_removed(current):
            current = self.current = self._find_store()
        register(self)
        self.next_check = monotonic() + _CHECK_SECONDS
        return current

    def is_removed(self, current: _OpenStore) -> bool:
        """Whether the directory has another store now, or none."""
        return current.identity is None or current.identity != _identity(self.path)

    def _find_store(self) -> _OpenStore:
        release_for_descriptors()
        self._refuse_another_index(_identity(self.path))
        mark = self.path.with_name(_INDEX_MARK)
        if self._on_loss is OnLoss.FORGET and not mark.exists():
            return self._store_with_limit(self._own_limit, OnLoss.FORGET)
        opened = self._store_with_limit(LIMIT_MAX, OnLoss.RAISE)
        if self._on_loss is OnLoss.RAISE:
            self._refuse_another_index(opened.identity)
            self._index_id = _id_of(opened.identity)
            if not mark.exists():
                mark.touch()
        return opened

    def _refuse_another_index(self, identity: _Identity) -> None:
        if self._index_id is not None and self._index_id != _id_of(identity):
            raise StoreNotFoundError(
                f"the store of the index in {self.path.parent} was removed or replaced; open a new Index to go on"
            )

    def _store_with_limit(self, stated_limit: int | None, on_loss: OnLoss) -> _OpenStore:
        """The bound of the leader applies, and any open store may lead later. So either all of them evict, or none."""
        limit = self._recorded_limit() if stated_limit is None else stated_limit
        bound = bound_of(limit)
        identity = _identity(self.path)
        store = self._store_of_this_process(identity, bound)
        if store is None:
            opened = open_or_replace(self.path, lambda: self._open_with_identity(bound), self._timeout, on_loss)
        else:
            opened = _OpenStore(store, identity)
        is_in_force = stated_limit is None or (store is not None and _can_share())
        leading_bound = bound if is_in_force else self._leading_bound(opened.store) or bound
        if evicts(leading_bound) and not evicts(bound):
            raise LockedError(f"a cache with a size_limit has {self.path.parent} open, and would evict; close it first")
        if evicts(bound) and not evicts(leading_bound):
            return self._store_with_limit(LIMIT_MAX, on_loss)
        self.limit = limit
        self._is_overruled = leading_bound != bound
        if store is None and not self._is_overruled:
            _STORES[_store_key(opened.identity, bound, self._durability)] = opened.store
            _LATEST[opened.identity, os.getpid()] = opened.store
        return opened

    def _store_of_this_process(self, identity: _Identity, bound: int) -> Store | None:
        if identity is None:
            return None
        for durability in (self._durability,) if _can_share() else ("disk", "os"):
            store = _STORES.get(_store_key(identity, bound, durability))
            if store is None or store.closed:
                continue
            if durability == "os" and self._durability == "disk":
                raise LockedError(f"this process has {self.path} open with durability='os'; close that cache first")
            return store
        return None

    def _open_with_identity(self, bound: int) -> _OpenStore:
        # After the open, the directory may already hold the next store.
        identity = _identity(self.path)
        store = self._open_store(bound)
        return _OpenStore(store, identity or _identity(self.path))

    def _open_store(self, bound: int) -> Store:
        self.path.parent.mkdir(parents=True, exist_ok=True)
        # The users of a store whose files were all removed still lock its directory. This fails for any other store,
        # except on Windows, where it would remove a link.
        if sys.platform != "win32":
            with suppress(OSError):
                self.path.rmdir()
        return _pentad.open(
            self.path,
            shared=_can_share(),
            durability=self._durability,
            lock_timeout=self._timeout,
            keep_commits=0,
            size_max=bound,
            evict=True,
            count_overhead=True,
        )

    def _recorded_limit(self) -> int:
        """A writer must state the bound at its open, because the engine sizes the files by it."""
        identity = _identity(self.path)
        if identity is None:
            return self.limit
        store = _LATEST.get((identity, os.getpid()))
        bound = self._recorded_bound() if store is None or store.closed else store.stats().get("size_max")
        return self.limit if bound is None else limit_of(bound, self.path)

    def _leading_bound(self, store: Store) -> int | None:
        """A shared store reports the bound that it has stated. Only a reader sees the recorded one."""
        return self._recorded_bound() if _can_share() else store.stats().get("size_max")

    def _recorded_bound(self) -> int | None:
        try:
            return _pentad.open(self.path, read_only=True, lock_timeout=self._timeout).stats().get("size_max")
        except (DamagedError, NotAStoreError, StorageError, StoreNotFoundError):
            # The open for writing reports the error, or replaces the store.
            return None


class BlockScope(_BlockScope, ContextDecorator):
    """The result of ``Cache.transact``. Its base ends the transaction, even if Ctrl-C interrupts these methods."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._block: Block | None = None
        self._current: _OpenStore | None = None

    def _recreate_cm(self) -> Self:
        """Each call of a decorated function has a scope of its own."""
        return type(self)(self._connection)

    def _begin(self) -> None:
        connection = self._connection
        if connection.block_for_write() is None:
            self._block = connection.run_on_store(self._begin_block)
            self._current = connection.current
            outer_blocks = [block for block in _OWN_BLOCKS.get() if block() is not None]
            _OWN_BLOCKS.set((*outer_blocks, ref(self._block)))
            BLOCKS[connection.block_key()] = self._block

    def _begin_block(self, store: Store) -> Block:
        # An index or the statistics may join the block later.
        store.namespace(RECORDS)
        return Block(store, self._begin_write(store, RECORDS))

    def _end(self, has_succeeded: bool) -> None:
        block = self._block
        current = self._current
        self._block = self._current = None
        if block is not None:
            BLOCKS.pop(self._connection.block_key(), None)
            if has_succeeded:
                self._connection.commit(block, current)


# The caches of one directory share a store, because a second store would send its writes through a socket.
# These stores have stated the bound that was in force at their open.
_STORES: WeakValueDictionary[tuple[object, ...], Store] = WeakValueDictionary()
# For each identity and process, an open store that knows the bound.
_LATEST: WeakValueDictionary[tuple[_Identity, int], Store] = WeakValueDictionary()


def _can_share() -> bool:
    return sys.platform != "win32"


def _store_key(identity: _Identity, bound: int, durability: str) -> tuple[object, ...]:
    # Without sharing, there is no second store that could have another bound.
    return identity, os.getpid(), bound if _can_share() else None, durability


def _needs_new_open(error: Error) -> bool:
    """Only the message tells a store that has failed for good from one whose leader is paused."""
    signs = "removed while it was open", "takes no more writes", "another writer has opened"
    return isinstance(error, PoisonedError) and any(sign in str(error) for sign in signs)


def _is_open(store: Store) -> bool:
    """An inherited or unpickled handle opens its store at the first use, which can fail."""
    try:
        store.capabilities()
    except Error:
        return False
    return not store.closed


def _id_of(identity: _Identity) -> bytes | None:
    return None if identity is None else identity[-1]


def _identity(path: Path) -> _Identity:
    """The inode tells a store from its copy, and the id from a later store in the same directory."""
    try:
        status = path.stat()
        return status.st_dev, status.st_ino, (path / "identity").read_bytes()[_STORE_ID]
    except (FileNotFoundError, NotADirectoryError):
        return None
