"""Measures the rate of a writer with and without a backup that follows it.

Usage: follow.py PENTAD [DIRECTORY [SECONDS [PASSES]]]

The store and the backups go below DIRECTORY, by default the one for temporary files. The writer is `pentad bench` with
updates only. The passes alternate between the two cases, and the table has their medians.
"""

import json
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

PENTAD = str(Path(sys.argv[1]).resolve())
DIRECTORY = sys.argv[2] if len(sys.argv) > 2 else None
# The third round of the backup begins after 30 s, and its cost must count too.
SECONDS = int(sys.argv[3]) if len(sys.argv) > 3 else 33
PASSES = int(sys.argv[4]) if len(sys.argv) > 4 else 3
WRITERS = {
    "8 callers, synced": "--clients 8",
    "1 caller, not synced": "--clients 1 --no-sync",
}


def _rate(writer: str, is_followed: bool) -> float:
    with tempfile.TemporaryDirectory(dir=DIRECTORY) as work:
        store = Path(work, "store")
        command = [PENTAD, "--store", str(store), "--json"]
        load = f"bench --workloads a --reads 0 --time {SECONDS}s {writer}"
        with subprocess.Popen(command + load.split(), stdout=subprocess.PIPE) as bench:
            if is_followed:
                while not (store / "head").exists() and bench.poll() is None:
                    time.sleep(0.01)
                _follow(command, Path(work, "backups"), bench)
            output = bench.communicate()[0]
        if bench.returncode != 0:
            raise RuntimeError("the writer has failed")
        return float(json.loads(output.splitlines()[-1])["per_second"])


def _follow(command: list[str], backups: Path, bench: "subprocess.Popen[bytes]") -> None:
    """Follows until the writer ends. A backup that leaves out commits would be too cheap, so it is an error."""
    with subprocess.Popen([*command, "backup", str(backups), "--follow"], stdout=subprocess.PIPE) as follower:
        bench.wait()
        # The writer has removed its store, so a last round would fail.
        follower.kill()
        rounds = [json.loads(line) for line in follower.communicate()[0].splitlines()]
    if len(rounds) < 2 or any(it["gap_after"] is not None for it in rounds):
        raise RuntimeError(f"the backup has not followed the writer: {rounds}")


def _main() -> None:
    print("| writer | alone, per second | followed, per second | ratio |")
    print("| --- | --- | --- | --- |")
    for name, writer in WRITERS.items():
        passes = [(_rate(writer, False), _rate(writer, True)) for _ in range(PASSES)]
        alone, followed = (statistics.median(rates) for rates in zip(*passes, strict=True))
        print(f"| {name} | {alone:,.0f} | {followed:,.0f} | {followed / alone:.2f} |", flush=True)


if __name__ == "__main__":
    _main()
