"""``Index``: a ``Cache`` without eviction, in the form of a dictionary."""

# ruff: noqa: ANN401 - the caller knows the types of the values

import os
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping, MutableMapping
from contextlib import AbstractContextManager
from functools import partial
from itertools import zip_longest
from typing import Any, TypeVar

from pentad._cache import Cache
from pentad._caching.order import Order
from pentad._caching.recovery import OnLoss

_T = TypeVar("_T")

_ABSENT = object()
# An iteration reads one key first, and then longer and longer pages.
_PAGE_GROWTH = 8
_PAGE_ROWS_MAX = 512


class _OrderedCache(Cache):
    """A cache without eviction that keeps an ``Order``, and iterates by it."""

    _ON_LOSS = OnLoss.RAISE

    def __init__(self, directory: str | os.PathLike[str] | None, types: Iterable[type]) -> None:
        super().__init__(directory, eviction_policy="none", types=types)
        self._connection.keeps_order = True
        # The order of no entries costs nothing to repair.
        if not self:
            self.complete_order()

    def complete_order(self) -> tuple[bytes, bytes]:
        """Repairs the order if a plain cache has written. Returns its bounds."""

        def complete_bounds(order: Order) -> tuple[bytes, bytes] | None:
            return order.bounds() if order.is_complete else None

        bounds = self._on_order(complete_bounds)
        while bounds is None:
            with self.transact():
                self._on_order(Order.repair)
                bounds = self._on_order(complete_bounds)
        return bounds

    def _keys(self, *, reverse: bool = False) -> Iterator[object]:
        return self._decode_keys(self._names(*self.complete_order(), reverse=reverse))

    def _names(self, start: bytes, stop: bytes, *, reverse: bool) -> Iterator[bytes]:
        count = 1
        while True:
            read_page = partial(Order.page, start=start, stop=stop, count=count, reverse=reverse)
            names, last_row = self._on_order(read_page)
            yield from names
            if last_row is None:
                return
            if reverse:
                stop = last_row
            else:
                start = last_row + b"\0"
            count = min(count * _PAGE_GROWTH, _PAGE_ROWS_MAX)

    def _on_order(self, call: Callable[[Order], _T]) -> _T:
        return self._connection.atomically(lambda block: call(block.keep_order()))


class Index(MutableMapping[Any, Any]):
    """A dictionary on the disk, in the order of insertion. It evicts nothing, and never drops a damaged store.

    It raises an error for a key that it cannot read, and after the removal of its store.

    It does not open beside a cache with a limit. It marks its directory with the file ``cache.pentad.index``, so a
    plain ``Cache`` there has no limit and keeps a damaged store too. After such a cache has written, or after a delete
    on a full disk, the next iteration of the index reads all keys once.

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
        self._cache = _OrderedCache(directory, types)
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
        value = self._cache.get(key, _ABSENT)
        if value is not _ABSENT:
            return value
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
        """Deletes and returns the newest or the oldest entry, atomically."""
        # A long repair needs several commits, so it comes before the block.
        self._cache.complete_order()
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
        if isinstance(other, Mapping) and len(self) != len(other):
            return False
        if isinstance(other, Index | OrderedDict):
            return all(ours == theirs for ours, theirs in zip_longest(self.items(), other.items()))
        return super().__eq__(other)

    def __repr__(self) -> str:
        return f"<Index {self.directory!r}>"
