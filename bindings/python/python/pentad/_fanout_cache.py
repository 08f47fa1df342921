"""``FanoutCache``: a ``Cache`` with the constructor of diskcache's class."""

import os
from typing import Any

from pentad._cache import Cache

_TIMEOUT_SECONDS_MIN = 60


class FanoutCache(Cache):
    """One ``Cache``, with the same keywords. ``shards`` and ``retry`` have no effect, and no write is dropped."""

    def __init__(
        self,
        directory: str | os.PathLike[str] | None = None,
        shards: int = 8,  # noqa: ARG002 - for the callers of diskcache
        timeout: float = 0.01,
        *,
        retry: bool = False,  # noqa: ARG002 - for the callers of diskcache
        **settings: Any,  # noqa: ANN401 - `Cache` checks them
    ) -> None:
        super().__init__(directory, max(timeout, _TIMEOUT_SECONDS_MIN), **settings)
