"""Stores for the tests: in memory, in a cluster of one node, and in a bucket, all on this machine."""

import os
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

import pentad


def _has_buckets() -> bool:
    try:
        pentad.open("memory:///").close()
    except pentad.UnsupportedError:
        return False
    return True


# `cargo xtask python --bucket` builds them in.
HAS_BUCKETS = _has_buckets()
# The locks on ports. They last as long as the process.
_PORT_LOCKS: list[socket.socket] = []


def free_port() -> int:
    """A port of the loopback interface that stays free. `testing/testkit/src/ports.rs` explains the lock."""
    for port in range(20_000, 32_768, 32):
        with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as lock:
            lock.bind(("127.0.0.1", port))
            socket.create_server(("127.0.0.1", port)).close()
            _PORT_LOCKS.append(lock.dup())
            return port
    pytest.fail("no port is free")


def until(expected: str, holds: Callable[[], object]) -> None:
    """Waits for a condition. Only a hanging test reaches the limit."""
    deadline = time.monotonic() + 120
    while not holds():
        assert time.monotonic() < deadline, expected
        time.sleep(0.02)


def disk_bytes(directory: Path) -> int:
    """The space that the files take. A compaction may remove some meanwhile."""
    total = 0
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


def the_command() -> str:
    """The program `pentad`, which runs the nodes."""
    command = os.environ.get("PENTAD_COMMAND") or shutil.which("pentad")
    if command is None:
        pytest.skip("the program `pentad` is neither in PENTAD_COMMAND nor on the path")
    return command


def start_node(command: str, directory: Path, address: str, *arguments: str) -> subprocess.Popen[bytes]:
    """Starts a node and returns when it listens."""
    line = [command, "serve", "--store", str(directory), "--listen", address, *arguments]
    with (directory.parent / f"{directory.name}.log").open("ab") as log:
        node = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    host, port = address.rsplit(":", 1)
    for _ in range(1200):
        try:
            socket.create_connection((host, int(port)), timeout=1).close()
        except OSError:
            assert node.poll() is None, (directory.parent / f"{directory.name}.log").read_text()
            time.sleep(0.1)
        else:
            return node
    stop_node(node)
    pytest.fail(f"no node listens at {address} after two minutes")


def stop_node(node: subprocess.Popen[bytes]) -> None:
    """Ends a node and waits for it."""
    node.terminate()
    try:
        node.wait(timeout=20)
    except subprocess.TimeoutExpired:
        node.kill()
        node.wait()


@pytest.fixture(scope="session")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of a cluster of one node."""
    command, address = the_command(), f"127.0.0.1:{free_port()}"
    running = start_node(command, tmp_path_factory.mktemp("cluster") / "n1", address, "--insecure", "--new-cluster")
    yield address
    stop_node(running)


@pytest.fixture
def local() -> Iterator[pentad.Store]:
    """An empty store in memory."""
    with pentad.in_memory() as store:
        yield store


@pytest.fixture
def cluster(node: str) -> Iterator[pentad.Store]:
    """An empty cluster."""
    with pentad.connect(node) as store:
        store.clear()
        for name in store.namespaces():
            store.drop_namespace(name)
        yield store


@pytest.fixture
def bucket(tmp_path: Path) -> Iterator[pentad.Store]:
    """An empty store on object storage in a directory."""
    with pentad.open((tmp_path / "bucket").as_uri()) as store:
        yield store


@pytest.fixture(params=["local", "cluster", *(["bucket"] if HAS_BUCKETS else [])])
def db(request: pytest.FixtureRequest) -> pentad.Store:
    """Each test with this runs on every backend."""
    store: pentad.Store = request.getfixturevalue(request.param)
    return store


@pytest.fixture(params=["local", "cluster"])
def with_engine(request: pytest.FixtureRequest) -> pentad.Store:
    """Each test with this runs on the backends that have older states and backups."""
    store: pentad.Store = request.getfixturevalue(request.param)
    return store
