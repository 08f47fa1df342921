"""Patroni with two PostgreSQL servers, through an election and a failover."""

import json
import os
import signal
from contextlib import suppress
from pathlib import Path

import psutil  # type: ignore[import-untyped]
from servers import Cluster, Process, free_port, passed, run, until


class Patroni:
    def __init__(self, cluster: Cluster, name: str, access: dict[str, str]) -> None:
        self.data, self.port = Path(name).resolve(), free_port()
        settings = {
            "scope": "shop",
            "name": name,
            "restapi": {"listen": f"127.0.0.1:{free_port()}"},
            # It finds the other nodes by the member list.
            "etcd3": {"host": cluster.addresses[0], "protocol": "https", **access},
            "bootstrap": {"dcs": {"ttl": 25, "loop_wait": 2, "retry_timeout": 10}},
            "postgresql": {
                "listen": f"127.0.0.1:{self.port}",
                "data_dir": str(self.data),
                "pgpass": f"{self.data}.pgpass",
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replica"}},
                "use_pg_rewind": True,
                "parameters": {"unix_socket_directories": ".."},
            },
        }
        Path(f"{name}.yaml").write_text(json.dumps(settings))
        # PostgreSQL refuses to run as root.
        user = ["unshare", "--map-user=nobody"] if os.geteuid() == 0 else []
        self.process = Process(cluster.stack, name, [*user, "patroni", f"{name}.yaml"])
        cluster.stack.callback(self.kill)

    def sql(self, statement: str) -> str:
        return run("psql", f"postgresql://postgres@127.0.0.1:{self.port}", "-XAtc", statement).strip()

    def kill(self) -> None:
        """Stops Patroni and its server without a checkpoint, and leaves the lock to expire."""
        self.process.kill()
        with suppress(FileNotFoundError, psutil.NoSuchProcess):
            server = psutil.Process(int((self.data / "postmaster.pid").read_text().split()[0]))
            server.send_signal(signal.SIGQUIT)
            until("PostgreSQL ends", lambda: not (self.data / "postmaster.pid").exists())


def steps(cluster: Cluster) -> None:
    rights = ["--scope=read,write", "--prefix=/service/"]
    ca, certificate, key = cluster.certify("patroni", *rights)
    first = Patroni(cluster, "first", {"cacert": ca, "cert": certificate, "key": key})
    until("the primary", lambda: first.sql("create table orders as select 1 as id"))
    token = cluster.admin("token", "create", *rights).split()[0]
    second = Patroni(cluster, "second", {"cacert": ca, "username": "patroni", "password": token})
    until("the replica", lambda: second.sql("select sum(id) from orders") == "1")
    passed("a primary with a certificate, and a replica with a token")

    lock, leader = cluster.json("get", "/service/shop/leader")["kvs"], cluster.leader()
    leader.kill()
    cycles = first.process.log.read_text().count("the leader with the lock")
    # These cycles take longer than the lease.
    until("more cycles", lambda: first.process.log.read_text().count("the leader with the lock") > cycles + 15)
    leader.start()
    cluster.wait_until_healthy()
    assert cluster.json("get", "/service/shop/leader")["kvs"] == lock
    passed("the primary keeps its lock through an election")

    first.kill()
    until("the failover", lambda: second.sql("insert into orders values (2)"))
    first.process.start()
    until("the old primary follows", lambda: first.sql("select sum(id), pg_is_in_recovery() from orders") == "3|t")
    passed("a failover, and the return of the old primary")
    first.kill()
    second.kill()
