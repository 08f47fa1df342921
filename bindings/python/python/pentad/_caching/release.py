"""Releases the files of caches that the program has not closed. The next call of such a cache opens them again."""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any
from weakref import WeakValueDictionary

if sys.platform != "win32":
    import resource

if TYPE_CHECKING:
    from pentad._caching.connection import Connection

# This many open caches are never released for their descriptors, of which each has six.
_KEPT_CACHES = 8
# The program keeps this fraction of its limit of descriptors free.
_FREE_DIVISOR = 8

_CONNECTIONS: "WeakValueDictionary[int, Connection]" = WeakValueDictionary()
_add_audit_hook_once: Callable[[Callable[[str, tuple[Any, ...]], None]], None] = cache(sys.addaudithook)


def register(connection: "Connection") -> None:
    """Makes a connection known to the other functions."""
    _CONNECTIONS[id(connection)] = connection
    _add_audit_hook_once(_before_removal)


def _open_connections() -> "list[Connection]":
    # This list is made in one step, so other threads may add connections.
    connections = [reference() for reference in _CONNECTIONS.valuerefs()]
    return [connection for connection in connections if connection is not None and connection.current is not None]


def release_removed_stores() -> None:
    """Runs at the exit, where the close of a removed store would print an error."""
    for connection in _open_connections():
        current = connection.current
        if current is not None and connection.is_removed(current):
            connection.current = None


def release_for_descriptors() -> None:
    """Before an open: releases the caches that were used longest ago, while descriptors are scarce."""
    connections = sorted(_open_connections(), key=lambda connection: connection.next_check)
    for connection in connections[:-_KEPT_CACHES]:
        if not _are_descriptors_scarce():
            return
        connection.current = None


def _are_descriptors_scarce() -> bool:
    if sys.platform == "win32":
        return False
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        used = len(os.listdir("/dev/fd"))  # noqa: PTH208 - only the number matters
    except FileNotFoundError:
        return False
    except OSError:
        return True
    return limit != resource.RLIM_INFINITY and limit - used < limit // _FREE_DIVISOR


def _before_removal(event: str, arguments: tuple[Any, ...]) -> None:
    """``shutil.rmtree`` fails if a compaction creates or removes a file meanwhile. Its audit event comes first."""
    if event == "shutil.rmtree":
        _release_below(arguments[0])


def _release_below(folder: str | bytes | os.PathLike[str]) -> None:
    # `rmtree` reports an invalid path itself.
    with suppress(OSError, RuntimeError, TypeError, ValueError):
        real_folder = Path(os.fsdecode(folder)).resolve()
        for connection in _open_connections():
            if connection.real_path.is_relative_to(real_folder):
                connection.current = None
