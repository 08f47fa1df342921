"""Compares `pentad.Cache` with diskcache, both with their defaults: `python bench/cache.py`."""

import multiprocessing
import random
import statistics
import tempfile
import time
from collections.abc import Callable
from functools import partial
from multiprocessing.queues import Queue
from multiprocessing.synchronize import Barrier

import diskcache

import pentad

Opener = type[pentad.Cache]

PASSES = 3
PROCESSES = 4
KEYS = [f"user:{number:08}" for number in random.Random(1).sample(range(10**8), 10_000)]
SHORT = bytes(100)
RECORD = {"id": 1815, "name": "Ada Lovelace", "active": True, "score": 0.97, "tags": ["tea", "engines"]}


def rate(call: Callable[[str], object], keys: list[str] = KEYS) -> float:
    """Calls per second."""
    begun = time.perf_counter()
    for key in keys:
        call(key)
    return len(keys) / (time.perf_counter() - begun)


def work(opener: Opener, directory: str, barrier: Barrier, results: "Queue[dict[str, float]]") -> None:
    """One of several processes. A phase lasts until all of them have finished it."""
    rates = {}
    keys = random.sample(KEYS, len(KEYS) // 2)
    with opener(directory) as cache:
        phases: dict[str, Callable[[str], object]] = {
            "`set`": partial(cache.set, value=SHORT),
            "`get`": cache.get,
            "nine gets to one set": lambda key: cache.set(key, SHORT) if key[-1] == "0" else cache.get(key),
        }
        for name, call in phases.items():
            barrier.wait(120)
            begun = time.perf_counter()
            rate(call, keys)
            barrier.wait(120)
            rates[f"{PROCESSES} processes, {name}"] = PROCESSES * len(keys) / (time.perf_counter() - begun)
    results.put(rates)


def measure(opener: Opener) -> dict[str, float]:
    """The rates of one pass."""
    rates = {}
    values = [("100 bytes", SHORT, KEYS), ("a small dictionary", RECORD, KEYS), ("100 kB", SHORT * 1000, KEYS[:500])]
    for name, value, keys in values:
        with tempfile.TemporaryDirectory() as directory, opener(directory) as cache:
            rates[f"`set`, {name}"] = rate(partial(cache.set, value=value), keys)
            rates[f"`get`, {name}"] = rate(cache.get, sorted(keys))
            assert cache[keys[0]] == value
    with tempfile.TemporaryDirectory() as directory, opener(directory, size_limit=16 << 20) as cache:
        fill = partial(cache.set, value=SHORT * 40)
        rate(fill, KEYS[:5000])
        rates["`set`, 4 kB into a full cache of 16 MiB"] = rate(fill, KEYS[5000:])
    with tempfile.TemporaryDirectory() as directory:
        with opener(directory) as cache:
            length = cache.memoize()(len)
            rate(length)
            rates["a memoized call, hit"] = rate(length)

        def short_run(key: str) -> None:
            with opener(directory) as cache:
                cache[key] = SHORT

        rates["open, `set` and close"] = rate(short_run, KEYS[:20])
    with tempfile.TemporaryDirectory() as directory:
        context = multiprocessing.get_context("spawn")
        results: Queue[dict[str, float]] = context.Queue()
        arguments = (opener, directory, context.Barrier(PROCESSES), results)
        workers = [context.Process(target=work, args=arguments) for _ in range(PROCESSES)]
        for worker in workers:
            worker.start()
        reports = [results.get(timeout=600) for _ in workers]
        for worker in workers:
            worker.join()
    return rates | {name: min(report[name] for report in reports) for name in reports[0]}


def main() -> None:
    """Prints the medians."""
    passes = [(measure(pentad.Cache), measure(diskcache.Cache)) for _ in range(PASSES)]
    print(f"| calls per second | pentad | diskcache {diskcache.__version__} | ratio |\n| --- | ---: | ---: | ---: |")
    for name in passes[0][0]:
        ours = statistics.median(rates[name] for rates, _ in passes)
        theirs = statistics.median(rates[name] for _, rates in passes)
        print(f"| {name} | {ours:,.0f} | {theirs:,.0f} | {ours / theirs:.1f} |")


if __name__ == "__main__":
    main()
