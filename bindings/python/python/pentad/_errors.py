"""The exceptions of a store: a class for each kind that a caller treats differently.

The engine writes their messages, which name the file, the key or the limit.
"""


class Error(Exception):
    """The base of all exceptions of a store."""

    def __str__(self) -> str:
        # KeyError would show the message in quotes.
        return Exception.__str__(self)


class InputError(Error, ValueError):
    """An argument is not acceptable. Nothing was written. Fix the input."""


class MissingKeyError(Error, KeyError):
    """The operation needs a key or a namespace that does not exist. Nothing was written."""


class WrongTypeError(Error, ValueError):
    """The stored value does not have the form that the operation needs: a counter is not a number."""


class LimitError(Error):
    """A limit would be exceeded. Nothing was written."""


class ConditionError(Error):
    """A condition of a batch does not hold. Nothing was written. Read the current values and try again."""


class ConflictError(Error):
    """Another commit changed data that a transaction read. Nothing was written. Run the transaction again."""


class NotRetainedError(Error, LookupError):
    """The requested commit is no longer kept. Read a newer one."""


class StoreNotFoundError(Error, FileNotFoundError):
    """There is no store or backup at the path."""


class NotAStoreError(Error):
    """The path holds something other than a store, or a store that this version cannot read."""


class LockedError(Error):
    """Another process, or another object of this one, has the store open. Close it there, or wait."""


class ReadOnlyError(Error):
    """The store is open for reading only."""


class ClosedError(Error, ValueError):
    """The store, snapshot, batch or transaction is closed."""


class ForkedError(Error):
    """The object belongs to the parent of this forked process. Make another one in the child."""


class NotSharedError(ForkedError, ReadOnlyError):
    """An inherited or unpickled handle of an exclusive writer only reads. Open the store with ``shared=True``."""


class StorageError(Error, OSError):
    """A read or write of a file failed, possibly only temporarily. Nothing became visible."""


class DiskFullError(StorageError):
    """The disk, a quota or ``size_max`` is reached. Nothing was written. Free some space; deletes still work."""


class PoisonedError(Error):
    """A write or sync has failed. Check the disk, then close the store and open it again.

    Behind the paused leader of a shared store, the write may still take place when that process resumes.
    """


class DamagedError(Error):
    """Stored bytes fail their checksum or are missing. Verify the store, then repair it or restore a backup."""


class CancelledError(Error):
    """A progress callback stopped the work. Nothing was changed."""


class UnavailableError(Error, ConnectionError):
    """The cluster has no leader or no majority, or no node answers. Nothing was written. Try again later."""


class TimedOutError(Error, TimeoutError):
    """The cluster did not answer a read in time. Try again."""


class OutcomeUnknownError(Error, ConnectionError):
    """The connection to the cluster broke during a write. Its outcome is unknown: read the key to find out."""


class AccessError(Error, PermissionError):
    """The token does not allow this."""


class MismatchError(Error):
    """Certificate, cluster, store or version do not match. Trying again does not help."""


class UnsupportedError(Error, NotImplementedError):
    """The backend, the version of its nodes, or this build of the package does not support the operation."""
