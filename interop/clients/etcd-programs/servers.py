"""Three servers of etcd's protocol with TLS, and the processes around them. All listen on 127.0.0.1."""

import http.client
import json
import os
import random
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, TypeVar

import psutil  # type: ignore[import-untyped]

T = TypeVar("T")
# Below the ports of outgoing connections, so that a restarted server finds its port free.
PORTS = iter(random.sample(range(20_000, 30_000), 10_000))
# After this many seconds a step counts as hanging.
PATIENCE = 300


def free_port() -> int:
    while True:
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port := next(PORTS)))
            return port


def run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    if done.returncode:
        raise OSError(f"{' '.join(command)}: {done.stderr}")
    return done.stdout + done.stderr


def until(name: str, attempt: Callable[[], T | None]) -> T:
    """Returns the first true result."""
    end, last = time.monotonic() + PATIENCE, None
    while time.monotonic() < end:
        try:
            if result := attempt():
                return result
        except (OSError, http.client.HTTPException) as error:
            last = error
        time.sleep(0.2)
    raise TimeoutError(name) from last


def passed(step: str) -> None:
    print(f"  ok {step}", flush=True)


class Process:
    """A server that logs to NAME.log, and ends with `stack`."""

    def __init__(self, stack: ExitStack, name: str, command: Sequence[str]) -> None:
        self.log, self.command = Path(f"{name}.log"), command
        self.start()
        stack.callback(self.kill)

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.child = psutil.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self) -> None:
        self.child.poll()
        with suppress(psutil.NoSuchProcess):
            self.child.kill()
        self.child.wait()


class Cluster:
    """Nodes of Pentad, or members of etcd with the same certificates, in the current directory."""

    def __init__(self, stack: ExitStack, is_pentad: bool) -> None:
        self.stack, self.is_pentad, self.pentad = stack, is_pentad, os.environ["PENTAD"]
        self.addresses, self.peers = ([f"127.0.0.1:{free_port()}" for _ in range(3)] for _ in range(2))
        self.urls = [f"https://{address}" for address in self.addresses]
        run(self.pentad, "certs", "ca", "ca")
        run(self.pentad, "certs", "node", "--ca=ca", "--out=certs", "127.0.0.1")
        self.nodes = [Process(stack, f"n{node}", self.command(node).split()) for node in range(3)]
        until("a leader", lambda: self.certify("operator", "--scope=admin"))
        until("three voters", lambda: self.etcdctl("member", "list").count("false") == 3)
        self.wait_until_healthy()

    def command(self, node: int) -> str:
        peer, url = self.peers[node], self.urls[node]
        if self.is_pentad:
            how = f"--join={self.peers[0]}" if node else "--new-cluster"
            return (
                f"{self.pentad} serve --store=n{node} --certs=certs --listen={peer} --etcd={self.addresses[node]} {how}"
            )
        members = ",".join(f"n{other}=http://{address}" for other, address in enumerate(self.peers))
        return (
            f"etcd --name=n{node} --initial-cluster={members} --listen-peer-urls=http://{peer} "
            f"--initial-advertise-peer-urls=http://{peer} --listen-client-urls={url} --advertise-client-urls={url} "
            "--cert-file=certs/server.crt --key-file=certs/server.key --client-cert-auth --trusted-ca-file=ca/ca.crt"
        )

    def certify(self, name: str, *rights: str) -> list[str]:
        """Makes a client certificate with these rights. Returns the files of the CA, the certificate and the key."""
        run(self.pentad, "certs", "client", "--ca=ca", f"--out={name}", name)
        if self.is_pentad:
            self.admin("token", "create", f"--certificate={name}", *rights)
        return [str(Path(name, file).resolve()) for file in ("ca.crt", "client.crt", "client.key")]

    def admin(self, *words: str) -> str:
        return run(self.pentad, "--certs=certs", f"--endpoints={','.join(self.peers)}", *words)

    def etcdctl(self, *words: str) -> str:
        tls = ["--cacert=ca/ca.crt", "--cert=operator/client.crt", "--key=operator/client.key"]
        return run("etcdctl", f"--endpoints={','.join(self.urls)}", *tls, *words)

    def json(self, *words: str) -> Any:
        return json.JSONDecoder().raw_decode(self.etcdctl("--write-out=json", *words))[0]

    def wait_until_healthy(self) -> None:
        until("three healthy nodes", lambda: self.etcdctl("endpoint", "health", "--cluster").count("is healthy") == 3)

    def leader(self) -> Process:
        def find() -> Process | None:
            for node, answer in zip(self.nodes, self.json("endpoint", "status"), strict=True):
                if answer["Status"].get("leader") == answer["Status"]["header"]["member_id"]:
                    return node
            return None

        return until("a leader", find)
