"""Measures the bytes, requests and time of a store in a bucket. The only argument is the path of `pentad`.

The example `bare_slatedb` of the same build does the same work without Pentad.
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
from contextlib import chdir, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

ROWS, ROW_BYTES, OVERWRITES = 1_000_000, 110, 20_000
PENTAD = str(Path(sys.argv[1]).resolve())
BARE = str(Path(PENTAD).parent / "examples" / "bare_slatedb")
SOCKETS = [socket.create_server(("127.0.0.1", 0)) for _ in range(10)]
*WEED_PORTS, PROXY, REDIS = (it.getsockname()[1] for it in SOCKETS)
FILER, S3 = WEED_PORTS[4], WEED_PORTS[6]
ACCESS = {
    "AWS_ENDPOINT_URL": f"http://127.0.0.1:{PROXY}",
    "AWS_ACCESS_KEY_ID": "key",
    "AWS_SECRET_ACCESS_KEY": "secret",
}
COUNTS: Counter[str] = Counter()


class _Proxy(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm, latency = "HTTP/1.1", True, 0.0

    def _forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        service = http.client.HTTPConnection("127.0.0.1", S3)
        service.request(self.command, self.path, body, dict(self.headers))
        answer = service.getresponse()
        data = answer.read()
        # Services charge listings like puts.
        is_get = self.command in ("GET", "HEAD") and "list-type" not in self.path
        COUNTS.update({"gets" if is_get else "puts": 1, "up": len(body), "down": len(data)})
        time.sleep(self.latency)
        self.send_response_only(answer.status)
        for name, value in {"Content-Length": str(len(data)), **answer.headers}.items():
            if name != "Transfer-Encoding":
                self.send_header(name, value)
        with suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(data)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _forward  # noqa: N815


@contextmanager
def _running(line: str) -> Iterator[None]:
    variables = {**ACCESS, "PATH": os.environ["PATH"]}
    with subprocess.Popen(line.split(), env=variables, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            yield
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
            COUNTS.clear()
            program(store, verb, f"{random.randrange(ROWS):010}", *value)
            counts[verb].append(COUNTS["gets"] + COUNTS["puts"])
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
    for load, writes in [("idle", 0), ("10 writes per second", 600)]:
        COUNTS.clear()
        start = time.monotonic()
        _sets(writes, 0.1)
        time.sleep(0 if writes else 30)
        month = {
            name: COUNTS[name] / (time.monotonic() - start) * 30 * 86_400 for name in ("puts", "gets", "up", "down")
        }
        requests = f"{month['puts'] / 1e6:.1f} million puts and listings, {month['gets'] / 1e6:.1f} million gets"
        _row(
            f"a month of one server, {load}",
            f"{requests}; {month['up'] / 1e9:.0f} GB up, {month['down'] / 1e9:.0f} GB down",
        )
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


def _main() -> None:
    print("| work | result |\n| --- | --- |")
    _write_rows("sorted.tsv", list(range(ROWS)))
    _write_rows("shuffled.tsv", random.sample(range(ROWS), ROWS))
    _write_rows("some.tsv", random.sample(range(ROWS), OVERWRITES))
    _bytes_and_time("sorted")
    _bytes_and_time("shuffled")
    for it in SOCKETS:
        it.close()
    ThreadingHTTPServer.request_queue_size = 128
    threading.Thread(target=ThreadingHTTPServer(("127.0.0.1", PROXY), _Proxy).serve_forever, daemon=True).start()
    names = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
    ports = " ".join(f"-{name}={port}" for name, port in zip(names, WEED_PORTS, strict=True))
    weed = (
        "weed -logdir=. server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -s3 -s3.port.iceberg=0"
    )
    with _running(f"{weed} -volume.max=100 -master.volumeSizeLimitMB=64 {ports}"):
        _make_bucket()
        _requests()
        store = "s3://bucket/Pentad"
        # Otherwise the server may finish the compaction of the import within a measured minute.
        _pentad(store, "compact")
        with _running(f"{PENTAD} serve --store {store} --insecure --listen 127.0.0.1:0 --redis 127.0.0.1:{REDIS}"):
            _served()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary, chdir(temporary):
        _main()
