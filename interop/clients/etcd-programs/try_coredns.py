"""CoreDNS answers from the records in the cluster."""

import json
import socket
from pathlib import Path

from servers import Cluster, Process, free_port, passed, until

QUERY = b"\0\1\1\0\0\1\0\0\0\0\0\0\3web\4test\0\0\1\0\1"
NO_SUCH_NAME = 3


def steps(cluster: Cluster) -> None:
    ca, certificate, key = cluster.certify("coredns", "--scope=read", "--prefix=/skydns/")
    port, plugin = free_port(), f"etcd {{\nendpoint {' '.join(cluster.urls)}\ntls {certificate} {key} {ca}\n}}"
    Path("Corefile").write_text(f"test:{port} {{\nbind 127.0.0.1\nerrors\n{plugin}\n}}\n")
    process = Process(cluster.stack, "coredns", ["coredns"])

    def ask() -> bytes:
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(2)
            client.sendto(QUERY, ("127.0.0.1", port))
            return client.recv(512)

    cluster.etcdctl("put", "/skydns/test/web", json.dumps({"host": "192.0.2.1"}))
    until("the record", lambda: ask().endswith(socket.inet_aton("192.0.2.1")))
    cluster.etcdctl("del", "/skydns/test/web")
    until("no record", lambda: ask()[3] & 15 == NO_SUCH_NAME)
    passed("a record appears and disappears")
    process.kill()
