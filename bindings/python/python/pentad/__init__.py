"""A key-value store that survives power cuts: in a directory of this machine, in a cluster, or in a bucket.

>>> import pentad
>>> with pentad.in_memory() as db:  # or pentad.open("data"), or pentad.open("pentad://host:port")
...     db["user:1"] = b"Ada"
...     db["user:2"] = b"Grace"
...     list(db.prefix("user:"))
[(b'user:1', b'Ada'), (b'user:2', b'Grace')]

``Store`` has everything else: ranges, batches, transactions, snapshots, times to live, counters, watches, namespaces
and backups. Every exception of a store is a ``pentad.Error``. ``pentad.aio`` is the form for asyncio.
``Cache`` keeps Python objects and the results of functions.
"""

import atexit
from collections.abc import Mapping, MutableMapping

from pentad._cache import Cache
from pentad._caching.index import Index
from pentad._caching.release import release_removed_stores as _release_removed_stores
from pentad._errors import (
    AccessError,
    CancelledError,
    ClosedError,
    ConditionError,
    ConflictError,
    DamagedError,
    DiskFullError,
    Error,
    ForkedError,
    InputError,
    LimitError,
    LockedError,
    MismatchError,
    MissingKeyError,
    NotAStoreError,
    NotRetainedError,
    NotSharedError,
    OutcomeUnknownError,
    PoisonedError,
    ReadOnlyError,
    StorageError,
    StoreNotFoundError,
    TimedOutError,
    UnavailableError,
    UnsupportedError,
    WrongTypeError,
)
from pentad._fanout_cache import FanoutCache
from pentad._pentad import (
    BackupInfo,
    Batch,
    Change,
    ContinuousBackup,
    EntryInfo,
    Feed,
    FeedBatch,
    Range,
    Reader,
    Snapshot,
    Store,
    Transaction,
    Watch,
    WatchEvent,
    __version__,
    _close_all,
    backups,
    change_encryption_key,
    connect,
    in_memory,
    new_encryption_key,
    open,  # noqa: A004 - as `io.open`, `gzip.open` and `dbm.open`
    remove_backups,
    restore,
    verify_backups,
)

__all__ = [
    "AccessError",
    "BackupInfo",
    "Batch",
    "Cache",
    "CancelledError",
    "Change",
    "ClosedError",
    "ConditionError",
    "ConflictError",
    "ContinuousBackup",
    "DamagedError",
    "DiskFullError",
    "EntryInfo",
    "Error",
    "FanoutCache",
    "Feed",
    "FeedBatch",
    "ForkedError",
    "Index",
    "InputError",
    "LimitError",
    "LockedError",
    "MismatchError",
    "MissingKeyError",
    "NotAStoreError",
    "NotRetainedError",
    "NotSharedError",
    "OutcomeUnknownError",
    "PoisonedError",
    "Range",
    "ReadOnlyError",
    "Reader",
    "Snapshot",
    "StorageError",
    "Store",
    "StoreNotFoundError",
    "TimedOutError",
    "Transaction",
    "UnavailableError",
    "UnsupportedError",
    "Watch",
    "WatchEvent",
    "WrongTypeError",
    "__version__",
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

Mapping.register(Reader)
MutableMapping.register(Store)

# A store that is still open when the interpreter ends is closed, so that its next open is quick.
atexit.register(_close_all)
# The last handler runs first.
atexit.register(_release_removed_stores)
