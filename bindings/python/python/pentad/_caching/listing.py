"""Lists the entries of a store or of a block. Only a cache leaves out the unreadable ones."""

import logging
from collections.abc import Iterator
from itertools import chain
from typing import TYPE_CHECKING

from pentad._caching.recovery import OnLoss
from pentad._errors import DamagedError
from pentad._pentad import Store

if TYPE_CHECKING:
    from pentad._caching.block import Block


def creations(store: Store, block: "Block | None", on_loss: OnLoss) -> Iterator[tuple[int, bytes]]:
    """The name of each entry, after the commit that has created it. A ``block`` must hold the lock."""
    with store.snapshot() as snapshot:
        written = set() if block is None else block.written
        for name in chain((name for name in snapshot if name not in written), written):
            try:
                if block is not None and block.may_have_changed(name) and name not in block:
                    continue
                info = snapshot.info(name)
            except DamagedError as error:
                report_unreadable(error, on_loss)
                continue
            # Only the new keys of a block are not in the snapshot.
            yield snapshot.sequence + 1 if info is None else info.created or 0, name


def report_unreadable(error: Exception, on_loss: OnLoss) -> None:
    """Logs that a listing leaves an entry out, or raises the error."""
    if on_loss is OnLoss.RAISE:
        raise error
    logging.getLogger("pentad").warning("an unreadable entry of the cache is left out: %s", error)
