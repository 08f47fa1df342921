"""Keys and values beyond their limits."""

import mmap
import tracemalloc
from collections.abc import Callable
from pathlib import Path

import pytest

import pentad

LONG_BYTES = 2**30 + 1


def test_a_long_buffer_is_refused_before_it_is_copied(tmp_path: Path) -> None:
    """Any buffer but ``bytes`` was copied first, so the put of a mapped file took its length in memory."""
    numpy = pytest.importorskip("numpy")
    # These pages are never touched.
    mapped = mmap.mmap(-1, LONG_BYTES)
    zeros = bytes(LONG_BYTES)
    rows = numpy.frombuffer(mapped, dtype="u1").reshape(1, -1)
    with pentad.open(tmp_path / "store") as store, pentad.Cache(tmp_path / "cache") as cache:
        calls: list[Callable[[], object]] = [
            lambda: store.put("key", mapped),
            lambda: store.put(mapped, b"value"),
            lambda: store.batch().put("key", mapped),
            lambda: store.put_array(["key"], rows),
            lambda: cache.set("key", zeros),
        ]
        tracemalloc.start()
        try:
            for call in calls:
                with pytest.raises(pentad.InputError, match="limit"):
                    call()
            _now, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert peak < 2**20
        assert len(store) == 0
