"""Replaces the unusable store of a cache. ``docs/format.md`` defines the names and offsets here.

Invariant: only the files of a store are removed, and never those of an index or of a newer version.
"""

import os
import re
import sys
import tempfile
import time
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum
from pathlib import Path
from typing import TypeVar

from pentad import _pentad
from pentad._errors import DamagedError, LockedError, NotAStoreError, StorageError, StoreNotFoundError

if sys.platform != "win32":
    import fcntl

_Opened = TypeVar("_Opened")


class OnLoss(Enum):
    """Only a cache may forget its entries."""

    FORGET = "forget"
    RAISE = "raise"


_STORE_FILE = re.compile(
    r"(identity|catalog\.[01])(\.new)?|checkpoint\.new|lock|head|writer|socket|creating|reserve|spool-[0-9a-f-]+"
    r"|[0-9a-f]{16}\.(log|stream|compacted|linked|checkpoint)"
)
_IDENTITY_MAGIC = b"\x89PENTAD\r\n\x1a\nIDEN\0"
_IDENTITY_BYTES = 128
_IDENTITY_OFFSETS = {"identity": 0, "catalog.0": 40, "catalog.1": 40}
_LOCK_PAUSE_SECONDS = 0.02


def open_or_replace(path: Path, open_store: Callable[[], _Opened], timeout: float, on_loss: OnLoss) -> _Opened:
    """Calls ``open_store``. If the store is unusable and may be forgotten, replaces it by an empty one and warns."""
    # Another process may be removing or replacing the files. A lasting error comes again below.
    with suppress(DamagedError, NotAStoreError, StorageError, StoreNotFoundError):
        return open_store()
    path.parent.mkdir(parents=True, exist_ok=True)
    with _lock(path.parent, timeout):
        try:
            return open_store()
        except (DamagedError, NotAStoreError) as error:
            if on_loss is OnLoss.RAISE:
                error.add_note(
                    f"To save the entries of the index, run `pentad --store {path} repair NEW`, and move NEW to its "
                    "place. To start empty, remove it."
                )
                raise
            if not _is_replaceable(path):
                error.add_note(f"To start with an empty cache, remove {path}")
                raise
            reason = str(error)
        store = _replace(path, open_store)
    warnings.warn(f"the cache starts empty, because its store was unusable: {reason}", RuntimeWarning, stacklevel=2)
    return store


@contextmanager
def _lock(directory: Path, timeout: float) -> Iterator[None]:
    """Keeps a second process from undoing the repair of the first."""
    if sys.platform == "win32":
        # Windows refuses to rename the directory of an open store.
        yield
        return
    deadline = time.monotonic() + timeout
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        while True:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() >= deadline:
                    raise LockedError(f"cannot repair the cache while another process locks {directory}") from None
                time.sleep(_LOCK_PAUSE_SECONDS)
            except OSError:
                # Some file systems lock no directories. At worst, the cache is emptied twice.
                break
        yield
    finally:
        # After a mere close, a forked child would keep the lock.
        with suppress(OSError):
            fcntl.flock(descriptor, fcntl.LOCK_UN)
        os.close(descriptor)


def _is_replaceable(path: Path) -> bool:
    # A junction of Windows is a link, but no symlink.
    is_link = path.resolve() != path.parent.resolve() / path.name
    if is_link or os.path.ismount(path) or not path.is_dir():
        return False
    copies = {_read_identity(path / name, offset) for name, offset in _IDENTITY_OFFSETS.items()}
    identities = [copy for copy in copies if copy.startswith(_IDENTITY_MAGIC)]
    if identities:
        return not any(map(_is_refused, identities))
    # Without an identity, only the names show that this was a store. A power cut can leave zeros in a file.
    has_foreign_bytes = any(b"".join(copies))
    return not has_foreign_bytes and all(_is_store_file(file) or file.name.startswith(".") for file in path.iterdir())


def _read_identity(file: Path, offset: int) -> bytes:
    try:
        return file.read_bytes()[offset : offset + _IDENTITY_BYTES]
    except FileNotFoundError:
        return b""


def _is_refused(identity: bytes) -> bool:
    """Whether this identity is of a newer version. Only the engine knows the versions and features that it writes."""
    with tempfile.TemporaryDirectory(prefix="pentad-") as trial:
        Path(trial, "identity").write_bytes(identity)
        try:
            _pentad.open(Path(trial), create=False).close()
        except (DamagedError, NotAStoreError) as error:
            return isinstance(error, NotAStoreError)
    return False


def _is_store_file(file: Path) -> bool:
    return _STORE_FILE.fullmatch(file.name) is not None and not file.is_dir()


def _replace(path: Path, open_store: Callable[[], _Opened]) -> _Opened:
    """The new store gets a new directory, because other programs may still write into the old one."""
    old = path.rename(path.with_name(f"{path.name}.unusable-{os.urandom(8).hex()}"))
    for file in filter(_is_store_file, old.iterdir()):
        file.unlink(missing_ok=True)
    store = open_store()
    try:
        for file in old.iterdir():
            if _is_store_file(file):
                file.unlink(missing_ok=True)
            else:
                file.rename(path / file.name)
        old.rmdir()
    except OSError as error:
        warnings.warn(f"cannot remove the old store of the cache: {error}", RuntimeWarning, stacklevel=2)
    return store
