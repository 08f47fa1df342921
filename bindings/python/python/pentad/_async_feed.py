"""The feed of ``pentad.aio``.

A feed waits on a thread of its own, so that waiting feeds cannot fill the executor of the loop.
"""

from __future__ import annotations

import asyncio
import math
from concurrent.futures import ThreadPoolExecutor
from typing import Self

from pentad import _pentad

# After a cancellation, the thread goes on waiting for at most this many seconds.
_SLICE = 0.25


class Feed:
    """A consumer of a named feed; see ``pentad.Feed``. A cancelled wait loses no change."""

    def __init__(self, blocking: _pentad.Feed) -> None:
        self.blocking = blocking
        self._thread = ThreadPoolExecutor(1, "pentad-feed")

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> _pentad.FeedBatch:
        batch = await self.poll(math.inf)
        if batch is None:
            raise StopAsyncIteration
        return batch

    async def poll(self, timeout: float = 0.0) -> _pentad.FeedBatch | None:
        """Waits up to ``timeout`` seconds for the next batch; see ``pentad.Feed.poll``."""
        loop = asyncio.get_running_loop()
        end = loop.time() + timeout
        left = timeout
        # A forked child lacks the thread, and raises here.
        while not self.blocking._is_over:
            batch = await loop.run_in_executor(self._thread, self.blocking.poll, min(left, _SLICE))
            left = end - loop.time()
            if batch is not None or left <= 0:
                return batch
        return None
