"""The views that ``keys()``, ``values()`` and ``items()`` return, and ``==``.

The views work as in any mapping, but each iteration sees one snapshot of the store and reads many rows at a time.
"""

from __future__ import annotations

from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from itertools import zip_longest

from pentad._pentad import Reader


def equal(reader: Reader, other: object) -> object:
    """Whether two mappings have the same entries. A closed store or snapshot equals only itself."""
    if reader is other:
        return True
    if not isinstance(other, Mapping):
        return NotImplemented
    if reader.closed or (isinstance(other, Reader) and other.closed) or len(reader) != len(other):
        return False
    if isinstance(other, Reader):
        # Two stores may not fit in memory.
        return all(ours == theirs for ours, theirs in zip_longest(reader.items(), other.items()))
    return dict(reader.items()) == dict(other.items())


class Keys(KeysView[bytes]):
    """The keys of a store or snapshot."""

    _mapping: Reader

    def __reversed__(self) -> Iterator[bytes]:
        return reversed(self._mapping)


class Values(ValuesView[bytes]):
    """The values of a store or snapshot, in the order of their keys."""

    _mapping: Reader

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._mapping.range().values())

    def __reversed__(self) -> Iterator[bytes]:
        return reversed(self._mapping.range().values())

    def __contains__(self, value: object) -> bool:
        return any(value == stored for stored in self)


class Items(ItemsView[bytes, bytes]):
    """The keys of a store or snapshot, with their values."""

    _mapping: Reader

    def __iter__(self) -> Iterator[tuple[bytes, bytes]]:
        return iter(self._mapping.range())

    def __reversed__(self) -> Iterator[tuple[bytes, bytes]]:
        return reversed(self._mapping.range())
