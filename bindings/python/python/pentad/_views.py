"""The views that ``keys()``, ``values()`` and ``items()`` return.

They work like those of any mapping, but each iteration sees one snapshot of the store and reads many rows at a time.
"""

from __future__ import annotations

from collections.abc import ItemsView, Iterator, KeysView, ValuesView
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pentad._pentad import Reader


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
