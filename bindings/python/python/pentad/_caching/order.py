"""``Order``: the order of insertion of an ``Index``, so that its ends are found without a listing.

A *position* is the number of the commit that has inserted a key, and the rank of the key within that commit. The order
consists of these records, which change in the same commit as the entries:

| key | value |
| --- | --- |
| ``o``, the position, the name of an entry | empty |
| ``p``, the name of an entry | its position |
| ``commit`` | the last commit after which the order was complete |

A plain ``Cache`` and version 0.1.2 write no such records. After their commits, ``repair`` finds the positions again.
A full disk takes only deletes, so ``commit`` then falls behind too.

Invariant: a complete order has every entry. It may also have keys that are gone, so a reader checks each one.
"""

from itertools import islice
from typing import TYPE_CHECKING

from pentad._caching.listing import creations
from pentad._caching.recovery import OnLoss

if TYPE_CHECKING:
    from pentad._caching.block import Block

_BY_POSITION = b"o"
_BY_NAME = b"p"
_COMMIT = b"commit"
_COMMIT_BYTES = 8
_RANK_BYTES = 4
_NAME_START = len(_BY_POSITION) + _COMMIT_BYTES + _RANK_BYTES
# Half of the operations that a commit of a shared store may have.
_REPAIRS_MAX = 500_000


class Order:
    """The order, as one block reads and changes it."""

    def __init__(self, block: "Block") -> None:
        self._block = block
        records = block.records()
        last_commit = records.sequence.to_bytes(_COMMIT_BYTES)
        self._own_commit = (records.sequence + 1).to_bytes(_COMMIT_BYTES)
        self._next_rank = 0
        self._is_noted = False
        self.is_complete = not block.written and records.get(_COMMIT, bytes(_COMMIT_BYTES)) == last_commit

    def note_write(self) -> None:
        """Records that the commit of this block leaves the order complete."""
        if self.is_complete and not self._is_noted:
            self._block.records().put(_COMMIT, self._own_commit)
            self._is_noted = True

    def _note_write_unless_full(self) -> None:
        if self.is_complete and not self._is_noted and not self._block.store._is_disk_full:
            self.note_write()

    def append(self, name: bytes) -> None:
        """Moves a name to the end. Call this before the put of its entry."""
        self.remove(name)
        self._next_rank += 1
        position = self._own_commit + self._next_rank.to_bytes(_RANK_BYTES)
        records = self._block.records()
        records.put(_BY_NAME + name, position)
        records.put(_BY_POSITION + position + name, b"")

    def remove(self, name: bytes) -> None:
        """Removes a name. Call this after the delete of its entry."""
        self._note_write_unless_full()
        records = self._block.records()
        position = records.get(_BY_NAME + name)
        if position is not None:
            records.delete(_BY_POSITION + position + name)
            records.delete(_BY_NAME + name)

    def clear(self) -> None:
        """Removes all names. Call this after the delete of all entries."""
        records = self._block.records()
        records.delete_prefix(_BY_POSITION)
        records.delete_prefix(_BY_NAME)
        self.is_complete = True
        self._note_write_unless_full()

    def bounds(self) -> tuple[bytes, bytes]:
        """The start and the stop of a range that has all present rows, and no later ones."""
        next_position = self._own_commit + (self._next_rank + 1).to_bytes(_RANK_BYTES)
        return _BY_POSITION, _BY_POSITION + next_position

    def page(self, start: bytes, stop: bytes, count: int, *, reverse: bool) -> tuple[list[bytes], bytes | None]:
        """The names in at most ``count`` rows at one end of a range, and the last of these rows if more may follow."""
        rows = [row for row, _ in islice(self._block.records().range(start, stop, reverse=reverse), count)]
        names = []
        for row in rows:
            name = row[_NAME_START:]
            if name in self._block:
                names.append(name)
            else:
                self.remove(name)
        return names, rows[-1] if len(rows) == count else None

    def repair(self) -> None:
        """Derives the order from the entries, in a block that holds the lock. A long order needs several calls."""
        records = self._block.records()
        stored = dict(records.prefix(_BY_POSITION)) | dict(records.prefix(_BY_NAME))
        wanted = {}
        for created, name in creations(self._block.store, self._block, OnLoss.RAISE):
            known = stored.get(_BY_NAME + name, bytes(_COMMIT_BYTES + _RANK_BYTES))
            position = max(known[:_COMMIT_BYTES], created.to_bytes(_COMMIT_BYTES)) + known[_COMMIT_BYTES:]
            wanted[_BY_NAME + name] = position
            wanted[_BY_POSITION + position + name] = b""
        wrong = [key for key in stored.keys() | wanted.keys() if stored.get(key) != wanted.get(key)]
        records = self._block.records()
        for key in wrong[:_REPAIRS_MAX]:
            if key in wanted:
                records.put(key, wanted[key])
            else:
                records.delete(key)
        self.is_complete = len(wrong) <= _REPAIRS_MAX
        self._note_write_unless_full()
