"""Measures the bytes, requests and time of a store in a bucket. The first argument is the path of `pentad`.

With `--bill` after it, the script measures the monthly bill of servers instead.
The program `bare_slatedb` of `bench/bucket`, which must lie beside PENTAD, does the same work without Pentad.
The bucket is a SeaweedFS on this machine, behind a proxy that counts and delays requests.
"""

import http.client
import os
import random
import resource
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, chdir, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

ROWS, ROW_BYTES, OVERWRITES = 1_000_000, 110, 20_000
PENTAD = str(Path(sys.argv[1]).resolve())
BARE = str(Path(PENTAD).parent / "bare_slatedb")
SOCKETS = [socket.create_server(("127.0.0.1", 0)) for _ in range(10)]
*WEED_PORTS, PROXY, REDIS = (it.getsockname()[1] for it in SOCKETS)
FILER, S3 = WEED_PORTS[4], WEED_PORTS[6]
ACCESS = {
    "AWS_ENDPOINT_URL": f"http://127.0.0.1:{PROXY}",
    "AWS_ACCESS_KEY_ID": "key",
    "AWS_SECRET_ACCESS_KEY": "secret",
}
# The requests and bytes at each port of the proxy.
COUNTS: dict[int, Counter[str]] = {}
COUNTING = threading.Lock()
# Dollars for a million requests to S3 Standard in us-east-1. Deletes are free.
PUT_PRICE, GET_PRICE = 5.0, 0.4
# Manifests grow until the first checkpoints of compactions expire, after 15 minutes.
WARM_UP_SECONDS = 900
BILLED_SECONDS = 1_200
WRITES_PER_SECOND = 10


class _Proxy(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm, latency = "HTTP/1.1", True, 0.0

    def _kind(self) -> str:
        if self.command == "DELETE" or "?delete" in self.path:
            return "deletes"
        # Services charge listings like puts.
        return "gets" if self.command in ("GET", "HEAD") and "list-type" not in self.path else "puts"

    def _forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        service = http.client.HTTPConnection("127.0.0.1", S3)
        service.request(self.command, self.path, body, dict(self.headers))
        answer = service.getresponse()
        data = answer.read()
        with COUNTING:
            COUNTS[self.connection.getsockname()[1]].update({self._kind(): 1, "up": len(body), "down": len(data)})
        time.sleep(self.latency)
        self.send_response_only(answer.status)
        for name, value in {"Content-Length": str(len(data)), **answer.headers}.items():
            if name != "Transfer-Encoding":
                self.send_header(name, value)
        with suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(data)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _forward  # noqa: N815


def _start_proxy(port: int = 0) -> int:
    ThreadingHTTPServer.request_queue_size = 128
    proxy = ThreadingHTTPServer(("127.0.0.1", port), _Proxy)
    COUNTS[proxy.server_port] = Counter()
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    return proxy.server_port


def _take_counts(proxy: int) -> Counter[str]:
    with COUNTING:
        counts = COUNTS[proxy]
        COUNTS[proxy] = Counter()
    return counts


@contextmanager
def _running(line: str, proxy: int = PROXY) -> Iterator[None]:
    variables = {**ACCESS, "AWS_ENDPOINT_URL": f"http://127.0.0.1:{proxy}", "PATH": os.environ["PATH"]}
    with subprocess.Popen(line.split(), env=variables, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            yield
            assert server.poll() is None, f"`{line}` has ended"
        finally:
            server.kill()


def _run(*line: str) -> tuple[float, float]:
    """Returns the seconds on the clock and on the processors."""
    start, used = time.monotonic(), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    subprocess.run(line, env=ACCESS, check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - start, sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - used


def _pentad(store: str, verb: str, *rest: str) -> tuple[float, float]:
    words = ["import", "--exact", "--no-header"] if verb in ("load", "overwrite") else [verb]
    return _run(PENTAD, "--store", store, *words, *rest)


def _bare(store: str, verb: str, *rest: str) -> tuple[float, float]:
    return _run(BARE, store, verb, *rest)


PROGRAMS = {"Pentad": _pentad, "SlateDB": _bare}


def _row(work: str, figure: object) -> None:
    print(f"| {work} | {figure} |", flush=True)


def _write_rows(name: str, keys: list[int]) -> None:
    no_separators = bytes.maketrans(b"\t\n", b"tn")
    rows = (b"%010d\t%s\n" % (key, random.randbytes(100).translate(no_separators)) for key in keys)
    Path(name).write_bytes(b"".join(rows))


def _size(directory: Path) -> str:
    return f"{sum(file.stat().st_size for file in directory.rglob('*')) / ROWS / ROW_BYTES:.2f}"


def _bytes_and_time(order: str) -> None:
    """Uses objects in a directory, so that the proxy takes no time."""
    _, directory = _pentad(order, "load", f"{order}.tsv")
    for name, program in PROGRAMS.items():
        objects, who = Path(f"{name}-{order}").resolve(), f"{name}, {order} keys"
        load, processor = program(objects.as_uri(), "load", f"{order}.tsv")
        _row(f"{who}: bytes ÷ data after the import", _size(objects))
        _row(f"{who}: processor time of the import ÷ a directory", f"{processor / directory:.1f}")
        overwrite = program(objects.as_uri(), "overwrite", "some.tsv")[0] / OVERWRITES
        _row(
            f"{who}: scattered overwrites ÷ the import, time per row",
            f"{overwrite / load * ROWS:.1f} ({overwrite * 1e6:.0f} µs)",
        )
        if program is _pentad:
            program(objects.as_uri(), "compact")
            _row(f"{who}: bytes ÷ data after `compact`", _size(objects))


def _requests() -> None:
    for name, program in PROGRAMS.items():
        program(store := f"s3://bucket/{name}", "load", "sorted.tsv")
        counts: dict[str, list[int]] = {"put": [], "get": []}
        for verb, *value in [("put", "v"), ("get",)] * 16:
            _take_counts(PROXY)
            program(store, verb, f"{random.randrange(ROWS):010}", *value)
            sent = _take_counts(PROXY)
            counts[verb].append(sent["gets"] + sent["puts"] + sent["deletes"])
        for verb, each in counts.items():
            _row(f"{name}: requests of a `{verb}`", f"{min(each)} to {max(each)}, mean {sum(each) / len(each):.0f}")


def _sets(count: int, interval: float = 0) -> None:
    with socket.create_connection(("127.0.0.1", REDIS)) as connection, connection.makefile("rb") as replies:
        start = time.monotonic()
        for number in range(1, count + 1):
            connection.sendall(f"SET {random.randrange(ROWS):010} {random.randbytes(50).hex()}\r\n".encode())
            assert replies.readline() == b"+OK\r\n"
            time.sleep(max(0, start + number * interval - time.monotonic()))


def _served() -> None:
    time.sleep(10)
    for latency_ms, clients in [(0, 1), (0, 64), (30, 1), (30, 64)]:
        _Proxy.latency, start = latency_ms / 1_000, time.monotonic()
        with ThreadPoolExecutor(clients) as pool:
            list(pool.map(_sets, [100] * clients))
        _row(
            f"durable writes per second; clients: {clients}, latency: {latency_ms} ms",
            round(100 * clients / (time.monotonic() - start)),
        )


def _make_bucket() -> None:
    for _ in range(120):
        time.sleep(1)
        with suppress(ConnectionError), socket.create_connection(("127.0.0.1", S3)):
            filer = http.client.HTTPConnection("127.0.0.1", FILER)
            filer.request("POST", "/buckets/bucket/")
            if filer.getresponse().status == http.HTTPStatus.CREATED:
                return
    raise TimeoutError("SeaweedFS does not start")


@contextmanager
def _bucket() -> Iterator[None]:
    for it in SOCKETS:
        it.close()
    _start_proxy(PROXY)
    names = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
    ports = " ".join(f"-{name}={port}" for name, port in zip(names, WEED_PORTS, strict=True))
    weed = (
        "weed -logdir=. server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -s3 -s3.port.iceberg=0"
    )
    with _running(f"{weed} -volume.max=100 -master.volumeSizeLimitMB=64 {ports}"):
        _make_bucket()
        yield


def _serve(store: str) -> str:
    return f"{PENTAD} serve --store {store} --insecure --listen 127.0.0.1:0"


def _print_month(server: str, counts: Counter[str], seconds: float) -> None:
    millions = {name: counts[name] / seconds * 30 * 86_400 / 1e6 for name in ("puts", "gets", "deletes", "up", "down")}
    dollars = millions["puts"] * PUT_PRICE + millions["gets"] * GET_PRICE
    requests = " | ".join(f"{millions[name]:.2f}" for name in ("puts", "gets", "deletes"))
    _row(server, f"{requests} | {millions['up'] / 1e3:.1f} | {millions['down'] / 1e3:.1f} | ${dollars:.2f}")


def _bill() -> None:
    """Serves an idle and a busy store side by side, each with a writer and a standby."""
    idle = "s3://bucket/idle"
    busy = "s3://bucket/busy"
    servers = {
        "writer, idle": _serve(idle),
        "standby, idle": _serve(idle),
        f"writer, {WRITES_PER_SECOND} writes per second": f"{_serve(busy)} --redis 127.0.0.1:{REDIS}",
        f"standby, {WRITES_PER_SECOND} writes per second": _serve(busy),
    }
    with _bucket(), ExitStack() as running:
        for store, rows in [(idle, "some.tsv"), (busy, "sorted.tsv")]:
            _pentad(store, "load", rows)
            _pentad(store, "compact")
        proxies = {name: _start_proxy() for name in servers}
        for name, line in servers.items():
            running.enter_context(_running(line, proxies[name]))
            # The first server of a store becomes its writer.
            time.sleep(5)
        _sets(WARM_UP_SECONDS * WRITES_PER_SECOND, 1 / WRITES_PER_SECOND)
        for proxy in proxies.values():
            _take_counts(proxy)
        start = time.monotonic()
        _sets(BILLED_SECONDS * WRITES_PER_SECOND, 1 / WRITES_PER_SECOND)
        seconds = time.monotonic() - start
        print(f"A month, from {seconds:.0f} seconds. Requests are in millions.\n")
        print("| server | puts and listings | gets | deletes | GB up | GB down | bill |")
        print("| --- " * 7 + "|")
        for name, proxy in proxies.items():
            _print_month(name, _take_counts(proxy), seconds)


def _main() -> None:
    _write_rows("sorted.tsv", list(range(ROWS)))
    _write_rows("some.tsv", random.sample(range(ROWS), OVERWRITES))
    if sys.argv[2:] == ["--bill"]:
        _bill()
        return
    print("| work | result |\n| --- | --- |")
    _write_rows("shuffled.tsv", random.sample(range(ROWS), ROWS))
    _bytes_and_time("sorted")
    _bytes_and_time("shuffled")
    with _bucket():
        _requests()
        store = "s3://bucket/Pentad"
        # Otherwise the server may finish the compaction of the import during the measurement.
        _pentad(store, "compact")
        with _running(f"{_serve(store)} --redis 127.0.0.1:{REDIS}"):
            _served()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary, chdir(temporary):
        _main()
