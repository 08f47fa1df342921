"""Measures backups, restores and gets with an encryption key and without one.

Usage: encryption.py PENTAD [ROWS [PASSES [URL]]]

A row has 1,000 random bytes. The objects go into a temporary directory, or below URL, where they stay.
The two cases take turns, and the table has the medians and the ranges of their ratios.
"""

import base64
import json
import os
import random
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

PENTAD = str(Path(sys.argv[1]).resolve())
ROWS = int(sys.argv[2]) if len(sys.argv) > 2 else 200_000
PASSES = int(sys.argv[3]) if len(sys.argv) > 3 else 5
URL = sys.argv[4] if len(sys.argv) > 4 else None
REQUESTS = 500
KEYS_PER_REQUEST = 100
REPLY_BYTES = len(f"*{KEYS_PER_REQUEST}\r\n") + KEYS_PER_REQUEST * (len("$1000\r\n\r\n") + 1000)


class _Cost(NamedTuple):
    seconds: float
    peak_mib: float


class _Case(NamedTuple):
    key: list[str]
    bucket: str
    costs: defaultdict[str, list[_Cost]]


def _wait(process: subprocess.Popen[bytes]) -> float:
    """Returns the peak memory in MiB."""
    _, process.returncode, usage = os.wait4(process.pid, 0)
    if process.returncode != 0:
        raise RuntimeError(f"{process.args!r} has failed")
    return usage.ru_maxrss / 1024


def _run(*arguments: str | Path) -> _Cost:
    os.sync()
    begun = time.perf_counter()
    peak_mib = _wait(subprocess.Popen([PENTAD, *arguments], stdout=subprocess.DEVNULL))
    return _Cost(time.perf_counter() - begun, peak_mib)


def _url_of(work: Path) -> str:
    return f"{URL}/{work.name}" if URL else work.as_uri()


def _connect(port: int) -> socket.socket:
    for _ in range(60):
        time.sleep(1)
        with suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", port), timeout=60)
    raise TimeoutError("the server does not start")


def _seconds_per_get(port: int) -> float:
    """Asks for many keys at once, so that the protocol hides little of the cost."""
    times = []
    with _connect(port) as connection, connection.makefile("rb") as replies:
        for _ in range(1 + REQUESTS):
            keys = " ".join(f"{random.randrange(ROWS):012}" for _ in range(KEYS_PER_REQUEST))
            begun = time.perf_counter()
            connection.sendall(f"MGET {keys}\r\n".encode())
            if len(replies.read(REPLY_BYTES)) != REPLY_BYTES:
                raise ConnectionError("the server has stopped")
            times.append(time.perf_counter() - begun)
    # The first request may wait until the store is open.
    return statistics.mean(times[1:]) / KEYS_PER_REQUEST


def _gets(case: _Case) -> _Cost:
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    listeners = ["--insecure", "--listen", "127.0.0.1:0", "--redis", f"127.0.0.1:{port}"]
    os.sync()
    server = subprocess.Popen([PENTAD, "serve", "--store", case.bucket, *listeners, *case.key], stdout=sys.stderr)
    try:
        seconds = _seconds_per_get(port)
    finally:
        os.kill(server.pid, signal.SIGTERM)
    return _Cost(seconds, _wait(server))


def _measure(store: Path, case: _Case) -> None:
    with tempfile.TemporaryDirectory() as work:
        backups = f"{_url_of(Path(work))}/backups"
        case.costs["backup"].append(_run("--store", store, "backup", backups, *case.key))
        case.costs["restore"].append(_run("--store", f"{work}/restored", "restore", backups, *case.key))
    case.costs["get from a bucket"].append(_gets(case))


def _fill_bucket(store: Path, name: str, key: list[str]) -> _Case:
    case = _Case(key, f"{_url_of(store.parent)}/{name}", defaultdict(list))
    case.costs["copy into a bucket"].append(_run("copy", store, case.bucket, *key))
    # Otherwise a get would depend on the progress of the compactions.
    _run("--store", case.bucket, "compact", *key)
    return case


def _load(work: Path) -> Path:
    rows = work / "rows.jsonl"
    with rows.open("w") as file:
        for number in range(ROWS):
            value = base64.b64encode(os.urandom(1000)).decode()
            print(json.dumps({"key": f"{number:012}", "value_base64": value}), file=file)
    _run("--store", work / "store", "import", rows)
    rows.unlink()
    return work / "store"


def _print_row(name: str, plain: list[_Cost], encrypted: list[_Cost]) -> None:
    ratios = [one.seconds / other.seconds for one, other in zip(plain, encrypted, strict=True)]
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}" if len(ratios) > 1 else "one pass"
    speed = f"{statistics.median(ratios):.2f} ({spread})"
    milliseconds = 1000 * statistics.median(it.seconds for it in plain)
    peaks = [statistics.median(it.peak_mib for it in passes) for passes in (plain, encrypted)]
    print(f"| {name} | {milliseconds:.2f} | {speed} | {peaks[0]:.0f} | {peaks[1]:.0f} |")


def _main() -> None:
    with tempfile.TemporaryDirectory() as work:
        store = _load(Path(work))
        _run("key", "new", f"{work}/key")
        plain = _fill_bucket(store, "plain", [])
        encrypted = _fill_bucket(store, "encrypted", ["--encryption-key-file", f"{work}/key"])
        cases = [plain, encrypted]
        for _ in range(PASSES):
            for case in cases:
                _measure(store, case)
            cases.reverse()
    print("| work | plain, ms | speed with a key ÷ plain | peak MiB, plain | peak MiB, with a key |")
    print("| --- | --- | --- | --- | --- |")
    for name, costs in plain.costs.items():
        _print_row(name, costs, encrypted.costs[name])


if __name__ == "__main__":
    _main()
