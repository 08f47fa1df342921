"""Measures the gets of two builds of the server, for values of several lengths.

Usage: verification.py BEFORE AFTER [PASSES]

BEFORE is a `pentad` that verifies a value only at its first read, such as 0.1.3. AFTER verifies it at every read, and
is the client of both. The two servers take turns, and the table has the medians and the ranges of their ratios.
"""

import json
import statistics
import subprocess
import sys
import tempfile

BEFORE, AFTER = sys.argv[1:3]
PASSES = int(sys.argv[3]) if len(sys.argv) > 3 else 5
# The length of a value, and a number of rows that fits into the page cache.
SHAPES = [(100, 10_000), (4_096, 5_000), (65_536, 500), (1_000_000, 50)]


def _gets_per_second(pentad: str, value_bytes: int, rows: int) -> float:
    with tempfile.TemporaryDirectory() as work:
        serve = [pentad, "serve", "--store", f"{work}/store", "--standalone", "--insecure", "--listen", "127.0.0.1:0"]
        with subprocess.Popen([*serve, "--json"], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as server:
            try:
                assert server.stdout is not None
                address = json.loads(server.stdout.readline())["listening"]
                shape = ["--rows", str(rows), "--value-bytes", str(value_bytes)]
                bench = [AFTER, "--endpoints", address, "--json", "bench", "--workloads", "c", *shape]
                lines = subprocess.run(bench, check=True, stdout=subprocess.PIPE).stdout.splitlines()
            finally:
                server.terminate()
    return float(json.loads(lines[-1])["per_second"])


def _main() -> None:
    print("| bytes of a value | gets per second, before | after ÷ before |")
    print("| --- | --- | --- |")
    for value_bytes, rows in SHAPES:
        passes = [[_gets_per_second(pentad, value_bytes, rows) for pentad in (BEFORE, AFTER)] for _ in range(PASSES)]
        speed = statistics.median(before for before, _ in passes)
        ratios = [after / before for before, after in passes]
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        print(f"| {value_bytes:,} | {speed:,.0f} | {statistics.median(ratios):.2f} ({spread}) |")


if __name__ == "__main__":
    _main()
