"""Runs the parts that the arguments name. `cargo xtask etcd` installs the programs, and sets PENTAD."""

import os
import statistics
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, chdir
from pathlib import Path

import api_speed
import try_coredns
import try_kubernetes
import try_patroni
from servers import Cluster, T

PARTS = {
    "coredns": try_coredns.steps,
    "kubernetes": try_kubernetes.steps,
    "patroni": try_patroni.steps,
    "many-resources": try_kubernetes.many_resources,
}


def on_cluster(work: Callable[[Cluster], T], is_pentad: bool = True) -> T:
    with tempfile.TemporaryDirectory() as directory, chdir(directory), ExitStack() as stack:
        try:
            return work(Cluster(stack, is_pentad))
        except BaseException:
            for log in sorted(Path().glob("*.log")):
                print(f"--- {log}\n{log.read_text(errors='replace')[-3_000:]}", file=sys.stderr)
            raise


def compare() -> None:
    passes = [[on_cluster(api_speed.measure, is_pentad) for is_pentad in (True, False)] for _ in range(3)]
    print("| requests per second | Pentad | etcd | ratio |\n| --- | --- | --- | --- |")
    for load in passes[0][0]:
        ours, theirs = (statistics.median(one[side][load] for one in passes) for side in (0, 1))
        print(f"| {load} | {ours:.0f} | {theirs:.0f} | {ours / theirs:.2f} |")


if __name__ == "__main__":
    os.environ["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    os.environ["PENTAD"] = str(Path(os.environ["PENTAD"]).resolve())
    for part in sys.argv[1:]:
        print(part, flush=True)
        if part == "bench":
            compare()
        else:
            on_cluster(PARTS[part])
