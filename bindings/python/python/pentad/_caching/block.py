"""``Block``: gives the transaction of ``Cache.transact`` the calls that a cache makes on a store."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any, TypeVar

from pentad._pentad import Transaction, _decode

_T = TypeVar("_T")


class Block:
    """The running ``with cache.transact()`` of a thread."""

    def __init__(self, transaction: Transaction) -> None:
        self.transaction = transaction

    def __contains__(self, name: bytes) -> bool:
        return name in self.transaction

    def __len__(self) -> int:
        return self.transaction.count()

    def _get_decoded(
        self, name: bytes, default: object, loads: Callable[[Any], object] | None, rebuild: Callable[[Any], object]
    ) -> object:
        data = self.transaction.get(name)
        return default if data is None else _decode(data, loads, rebuild)

    def put(self, name: bytes, data: bytes, *, ttl: float | None) -> None:
        if ttl == 0:
            self.transaction.delete(name)
        else:
            self.transaction.put(name, data, ttl=_deadline(ttl))

    def compare_and_set(self, name: bytes, expected: bytes | None, data: bytes, *, ttl: float | None) -> bool:
        is_expected = self.transaction.get(name) == expected
        if is_expected:
            self.put(name, data, ttl=ttl)
        return is_expected

    def expire(self, name: bytes, ttl: float | None) -> bool:
        data = self.transaction.get(name)
        if data is not None:
            self.put(name, data, ttl=ttl)
        return data is not None

    def delete(self, name: bytes) -> bool:
        exists = name in self
        self.transaction.delete(name)
        return exists

    def transact(self, function: Callable[[Transaction], _T]) -> _T:
        return function(self.transaction)


def _deadline(ttl: float | None) -> datetime | None:
    """A time to live would count from the commit, so later calls in the block would find no deadline."""
    return None if ttl is None else datetime.now(UTC) + timedelta(seconds=ttl)
