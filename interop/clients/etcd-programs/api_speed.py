"""Measures a Kubernetes API server on a cluster."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from api_server import MAPS, ApiServer
from servers import Cluster


def rate(count: int, clients: int, call: Callable[[int], object]) -> float:
    with ThreadPoolExecutor(clients) as pool:
        start = time.monotonic()
        list(pool.map(call, range(count)))
        return count / (time.monotonic() - start)


def measure(cluster: Cluster) -> dict[str, float]:
    api, data = ApiServer(cluster), {"a": "x" * 1_000}
    return {
        "create, 1 client": rate(400, 1, lambda n: api.create(MAPS, f"a{n}", data=data)),
        "create, 16 clients": rate(1_600, 16, lambda n: api.create(MAPS, f"b{n}", data=data)),
        "patch, 16 clients": rate(1_600, 16, lambda n: api.call("PATCH", f"{MAPS}/b{n}", {"data": {"b": "y"}})),
        "get, 16 clients": rate(1_600, 16, lambda n: api.call("GET", f"{MAPS}/b{n}")),
        "list of 2,000, 1 client": rate(20, 1, lambda _: api.names(MAPS)),
    }
