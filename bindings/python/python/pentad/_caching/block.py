"""``Block``: gives a transaction the calls that a cache makes on a store.

Invariant: Ctrl-C may end a method at any line, and the next call in the same block is still right.
"""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any, Literal
from weakref import proxy

from pentad._caching.order import Order
from pentad._pentad import Store, Transaction, _decode

# The namespace for the order of an index, and for the statistics. It is created at its first use.
RECORDS = "records"
# No entry has this name. In `Block.written`, it stands for all entries.
_ALL = b""


class Block:
    """The running ``with cache.transact()`` of a thread, or the transaction of a single call.

    Attributes:
        written: The names that the block has put or deleted.
    """

    def __init__(self, store: Store, transaction: Transaction) -> None:
        self.store = store
        self.written: set[bytes] = set()
        self._transaction = transaction
        self._may_be_in_records = False
        self._order: Order | None = None
        # The transaction counts by walking its writes, so an index remembers the result. `None` during a write.
        self._length: int | None = None

    @property
    def is_running(self) -> bool:
        """Whether the transaction has not ended."""
        return self._transaction._is_running

    def entries(self) -> Transaction:
        """The transaction, for calls on the entries until the next ``records``."""
        if self._may_be_in_records:
            self._transaction.in_namespace("")
            self._may_be_in_records = False
        return self._transaction

    def records(self) -> Transaction:
        """The transaction, for calls on the records until the next ``entries``."""
        self._may_be_in_records = True
        self._transaction.in_namespace(RECORDS)
        return self._transaction

    def keep_order(self) -> Order:
        """Makes all later writes of the block update the order of an index."""
        if self._order is None:
            # A cycle would keep the files of the store open.
            self._order = Order(proxy(self))
        return self._order

    def may_have_changed(self, name: bytes) -> bool:
        """Whether the entry may differ from that in the store."""
        return name in self.written or _ALL in self.written

    def __contains__(self, name: bytes) -> bool:
        return name in self.entries()

    def __len__(self) -> int:
        if self._order is None:
            return self.entries().count()
        if self._length is None:
            self._length = self.entries().count()
        return self._length

    def get(self, name: bytes) -> bytes | None:
        return self.entries().get(name)

    def deadline(self, name: bytes) -> datetime | None:
        return self.entries().deadline(name)

    def _get_decoded(
        self, name: bytes, default: object, loads: Callable[[Any], object] | None, rebuild: Callable[[Any], object]
    ) -> object:
        data = self.get(name)
        return default if data is None else _decode(data, loads, rebuild)

    def put(self, name: bytes, data: bytes, *, ttl: float | None) -> None:
        if ttl == 0:
            self.delete(name)
        else:
            # A time to live would count from the commit, so later calls in the block would find no deadline.
            self.put_until(name, data, None if ttl is None else datetime.now(UTC) + timedelta(seconds=ttl))

    def put_until(self, name: bytes, data: bytes, deadline: datetime | None) -> None:
        length = self._take_length()
        self.written.add(name)
        is_new = False
        if self._order is not None:
            self._order.note_write()
            is_new = name not in self
            if is_new:
                self._order.append(name)
        self.entries().put(name, data, ttl=deadline)
        if length is not None and deadline is None:
            self._length = length + is_new

    def _take_length(self) -> int | None:
        length = self._length
        self._length = None
        return length

    def compare_and_set(self, name: bytes, expected: bytes | None, data: bytes, *, ttl: float | None) -> bool:
        is_expected = self.get(name) == expected
        if is_expected:
            self.put(name, data, ttl=ttl)
        return is_expected

    def expire(self, name: bytes, ttl: float | None) -> bool:
        data = self.get(name)
        if data is not None:
            self.put(name, data, ttl=ttl)
        return data is not None

    def delete(self, name: bytes) -> bool:
        if name not in self:
            return False
        length = self._take_length()
        self.written.add(name)
        self.entries().delete(name)
        if self._order is not None:
            self._order.remove(name)
        if length is not None:
            self._length = length - 1
        return True

    def delete_prefix(self, prefix: Literal[b""]) -> int:
        self._length = None
        count = self.entries().count()
        self.written.add(_ALL)
        self.entries().delete_prefix(prefix)
        if self._order is not None:
            self._order.clear()
        return count

    def put_record(self, key: bytes, value: bytes) -> None:
        """Writes a record that is no part of the order."""
        if self._order is not None:
            self._order.note_write()
        self.records().put(key, value)
