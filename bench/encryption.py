"""Measures backups, restores and gets with an encryption key and without one.

Usage: encryption.py PENTAD [ROWS [PASSES [URL]]]

A row has 1,000 random bytes. The objects go into a temporary directory, or below URL, where they stay.
The two cases take turns, and the table has the medians and the ranges of their ratios.
"""

import base64
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

PENTAD = str(Path(sys.argv[1]).resolve())
ROWS = int(sys.argv[2]) if len(sys.argv) > 2 else 200_000
PASSES = int(sys.argv[3]) if len(sys.argv) > 3 else 5
URL = sys.argv[4] if len(sys.argv) > 4 else None
GETS = f"bench --json --workloads c --distribution uniform --clients 1 --value-bytes 1000 --rows {ROWS}"


class _Cost(NamedTuple):
    seconds: float
    peak_mib: float


def _run(*arguments: str | Path) -> tuple[_Cost, bytes]:
    os.sync()
    with tempfile.TemporaryFile() as output:
        begun = time.perf_counter()
        process = subprocess.Popen([PENTAD, *arguments], stdout=output)
        _, process.returncode, usage = os.wait4(process.pid, 0)
        cost = _Cost(time.perf_counter() - begun, usage.ru_maxrss / 1024)
        if process.returncode != 0:
            raise RuntimeError(f"{arguments} has failed")
        output.seek(0)
        return cost, output.read()


def _measure(store: Path, key: list[str]) -> dict[str, _Cost]:
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        url = f"{URL}/{work.name}" if URL else work.as_uri()
        backup, _ = _run("--store", store, "backup", f"{url}/backups", *key)
        restore, _ = _run("--store", work / "restored", "restore", f"{url}/backups", *key)
        whole, output = _run("--store", f"{url}/bucket", *GETS.split(), *key)
        get = whole._replace(seconds=1 / json.loads(output.splitlines()[-1])["per_second"])
    return {"backup": backup, "restore": restore, "get from a bucket": get}


def _load(work: Path) -> Path:
    rows = work / "rows.jsonl"
    with rows.open("w") as file:
        for number in range(ROWS):
            value = base64.b64encode(os.urandom(1000)).decode()
            print(json.dumps({"key": f"{number:012}", "value_base64": value}), file=file)
    _run("--store", work / "store", "import", rows)
    rows.unlink()
    return work / "store"


def _main() -> None:
    plain: list[dict[str, _Cost]] = []
    encrypted: list[dict[str, _Cost]] = []
    with tempfile.TemporaryDirectory() as work:
        store = _load(Path(work))
        _run("key", "new", f"{work}/key")
        cases = [(plain, []), (encrypted, ["--encryption-key-file", f"{work}/key"])]
        for _ in range(PASSES):
            for passes, key in cases:
                passes.append(_measure(store, key))
            cases.reverse()
    print("| work | plain, ms | speed with a key ÷ plain | peak MiB, plain | peak MiB, with a key |")
    print("| --- | --- | --- | --- | --- |")
    for name in plain[0]:
        ratios = [one[name].seconds / other[name].seconds for one, other in zip(plain, encrypted, strict=True)]
        speed = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
        milliseconds = 1000 * statistics.median(it[name].seconds for it in plain)
        peaks = [statistics.median(it[name].peak_mib for it in passes) for passes in (plain, encrypted)]
        print(f"| {name} | {milliseconds:.2f} | {speed} | {peaks[0]:.0f} | {peaks[1]:.0f} |")


if __name__ == "__main__":
    _main()
