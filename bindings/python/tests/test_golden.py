"""Opens the caches that releases have written. `python test_golden.py NAME` adds that of the installed package."""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

import pentad

GOLDEN = Path(__file__).parent / "golden"
ENTRIES: dict[object, object] = {
    "text": "tea",
    b"bytes": bytes(range(256)) * 40,
    2**70: -(2**70),
    1.5: [None, True, 0.25, ("a", b"b")],
    ("visits", 7): {"cart": [17, 4], 3: {}},
    None: 41,
}


def write(name: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        with pentad.Cache(folder, size_limit=8 << 20) as cache:
            for key, value in ENTRIES.items():
                cache.set(key, value, expire=100 * 365 * 86400)
            cache.memoize(name="square")(lambda number: number * number)(12)
        for reserve in Path(folder).rglob("reserve"):
            reserve.unlink()
        shutil.make_archive(str(GOLDEN / name), "gztar", folder)


@pytest.mark.parametrize("release", ["cfeec004", "e80ee0e2", "58d8e488"])
def test_a_released_cache_opens_whole(release: str, tmp_path: Path) -> None:
    subprocess.run(["tar", "--no-same-owner", "-xzf", GOLDEN / f"{release}.tar.gz"], cwd=tmp_path, check=True)
    with pentad.Cache(tmp_path) as cache:
        assert {key: cache[key] for key in ENTRIES} == ENTRIES
        assert len(cache) == len(ENTRIES) + 1
        assert cache.size_limit == 8 << 20
        assert cache.memoize(name="square")(lambda _: 0)(12) == 144
        assert cache.incr(None) == 42
    pentad.Cache(tmp_path, size_limit=16 << 20).close()
    assert pentad.Cache(tmp_path).size_limit == 16 << 20


if __name__ == "__main__":
    write(sys.argv[1])
