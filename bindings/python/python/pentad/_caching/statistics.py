"""``Statistics``: the hits and misses of a cache, which all its processes add to."""

import struct
from typing import NamedTuple, Self

from pentad._caching.block import RECORDS, Block
from pentad._pentad import Store

_KEY = b"statistics"
_FORMAT = struct.Struct("<?QQ")


class Statistics(NamedTuple):
    """One record, so that an eviction takes all of it or nothing."""

    is_enabled: bool = False
    hits: int = 0
    misses: int = 0

    @classmethod
    def of_store(cls, store: Store) -> Self:
        """The committed record."""
        records = store.find_namespace(RECORDS)
        return cls._decode(None if records is None else records.get(_KEY))

    @classmethod
    def of_block(cls, block: Block) -> Self:
        """The record as a block sees it."""
        return cls._decode(block.records().get(_KEY))

    @classmethod
    def _decode(cls, data: bytes | None) -> Self:
        return cls() if data is None else cls(*_FORMAT.unpack(data))

    def write(self, block: Block) -> None:
        """Replaces the record."""
        block.put_record(_KEY, _FORMAT.pack(*self))
