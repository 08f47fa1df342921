"""Checks the settings of diskcache. A cache accepts those that change no answer, and refuses the others by name."""

from collections.abc import Mapping

_TUNING = {
    "disk_min_file_size",
    "disk_pickle_protocol",
    "sqlite_auto_vacuum",
    "sqlite_busy_timeout",
    "sqlite_cache_size",
    "sqlite_journal_mode",
    "sqlite_journal_size_limit",
    "sqlite_mmap_size",
    "sqlite_page_size",
    "sqlite_synchronous",
    "sqlite_temp_store",
    "sqlite_wal_autocheckpoint",
    "tag_index",
}
# diskcache discards these, because they are the names of its counters. So `size` sets no limit.
_DISCARDED = {"count", "hits", "misses", "size"}


def check_settings(eviction_policy: str | None, settings: Mapping[str, object]) -> None:
    """Raises TypeError for an unsupported keyword, and ValueError for an unsupported value."""
    if eviction_policy not in (None, "least-recently-stored", "none"):
        raise ValueError(f"eviction_policy must be 'least-recently-stored' or 'none', not {eviction_policy!r}")
    for name, value in settings.items():
        if name == "cull_limit":
            if value == 0 and eviction_policy != "none":
                raise ValueError("cull_limit=0 needs eviction_policy='none', because the cache evicts at its writes")
        elif name == "disk":
            raise TypeError("the cache does not support the keyword 'disk'; pass `types=` or `codec=`")
        elif name not in _TUNING | _DISCARDED:
            raise TypeError(f"the cache does not support the keyword {name!r}")


def demands_sync(settings: Mapping[str, object]) -> bool:
    """Whether SQLite would wait for the disk at every write."""
    return str(settings.get("sqlite_synchronous")).lower() in ("2", "3", "full", "extra")
