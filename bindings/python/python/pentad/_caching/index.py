"""``Index``: a ``Cache`` without eviction, in the form of a dictionary."""

# ruff: noqa: ANN401 - the caller knows the types of the values

import os
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Mapping, MutableMapping
from contextlib import AbstractContextManager
from typing import Any

from pentad._cache import Cache

_ABSENT = object()


class Index(MutableMapping[Any, Any]):
    """A dictionary on the disk, in the order of insertion. It evicts nothing, but starts empty if its store is lost.

    Args:
        directory: As for ``Cache``.
        items: Entries to store now.
        types: As for ``Cache``.
    """

    def __init__(
        self,
        directory: str | os.PathLike[str] | None = None,
        items: Mapping[Any, Any] | Iterable[tuple[Any, Any]] = (),
        /,
        *,
        types: Iterable[type] = (),
    ) -> None:
        self._cache = Cache(directory, eviction_policy="none", types=types)
        self.update(items)

    @property
    def cache(self) -> Cache:
        """The cache that has the entries."""
        return self._cache

    @property
    def directory(self) -> str:
        """The absolute path of the directory."""
        return self._cache.directory

    def setdefault(self, key: object, default: Any = None) -> Any:
        """Stores ``default`` if the key is absent, atomically. Returns the value of the key."""
        with self.transact():
            self._cache.add(key, default)
            return self[key]

    def pop(self, key: object, default: Any = _ABSENT) -> Any:
        """Deletes a key atomically, and returns its value. An absent key needs a ``default``."""
        value = self._cache.pop(key, default)
        if value is _ABSENT:
            raise KeyError(key)
        return value

    def popitem(self, last: bool = True) -> tuple[Any, Any]:
        """Deletes and returns the newest or the oldest entry, atomically. It lists all keys for that."""
        with self.transact():
            for key in reversed(self) if last else self:
                return key, self.pop(key)
        raise KeyError("dictionary is empty")

    def clear(self) -> None:
        """Deletes all entries."""
        self._cache.clear()

    def transact(self) -> AbstractContextManager[None]:
        """See ``Cache.transact``."""
        return self._cache.transact()

    def __getitem__(self, key: object) -> Any:
        return self._cache[key]

    def __setitem__(self, key: object, value: object) -> None:
        self._cache[key] = value

    def __delitem__(self, key: object) -> None:
        del self._cache[key]

    def __contains__(self, key: object) -> bool:
        return key in self._cache

    def __len__(self) -> int:
        return len(self._cache)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._cache)

    def __reversed__(self) -> Iterator[Any]:
        return reversed(self._cache)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, Index | OrderedDict):
            return list(self.items()) == list(other.items())
        return super().__eq__(other)

    def __repr__(self) -> str:
        return f"<Index {self.directory!r}>"
