"""Converts between the ``size_limit`` of a cache and the size bound that its store records."""

import sys
from pathlib import Path

LIMIT_DEFAULT = 1 << 30
LIMIT_MAX = 1 << 60
_BOUND_MIN = 64 << 10


def checked_limit(size_limit: float) -> int:
    """The limit for an argument of the caller."""
    if not size_limit >= 0:
        raise ValueError(f"size_limit must be 0 bytes or more, not {size_limit}")
    return int(min(size_limit, sys.maxsize))


def evicts(bound: int) -> bool:
    """Whether a store can reach this bound. That of version 0.1.1 was half of the limit."""
    return bound < LIMIT_MAX // 2


def bound_of(limit: int) -> int:
    """A little over three quarters, because an eviction frees a sixty-fourth more than it needs.

    An idle store keeps garbage of up to an eighth of its entries, which fits into the rest.
    """
    return max((min(limit, LIMIT_MAX) * 25 + 31) // 32, _BOUND_MIN)


def limit_of(bound: int, store: Path) -> int:
    """The inverse of ``bound_of``, to within a byte."""
    # Version 0.1.1 gave the store half of the limit, and wrote any limit but the default into a file.
    try:
        old_limit = int(store.with_name("cache.pentad.limit").read_bytes())
    except (FileNotFoundError, ValueError):
        old_limit = LIMIT_DEFAULT
    if bound == max(old_limit // 2, _BOUND_MIN):
        return old_limit
    return bound * 32 // 25
