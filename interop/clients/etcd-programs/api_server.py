"""A Kubernetes API server on a cluster, and a client for it."""

import http.client
import json
import secrets
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from servers import PATIENCE, Cluster, Process, free_port, run, until

MAPS = "/api/v1/namespaces/default/configmaps"


class ApiServer:
    def __init__(self, cluster: Cluster, *flags: str) -> None:
        self.port, self.token, self.local = free_port(), secrets.token_hex(), threading.local()
        name = f"kubernetes-{self.port}"
        ca, certificate, key = cluster.certify(name, "--scope=admin")
        Path(f"{name}/tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        self.tls = ssl.create_default_context(cafile=ca)
        command = (
            f"kube-apiserver --etcd-servers={','.join(cluster.urls)} "
            f"--etcd-cafile={ca} --etcd-certfile={certificate} --etcd-keyfile={key} "
            f"--bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={self.port} "
            "--tls-cert-file=certs/server.crt --tls-private-key-file=certs/server.key "
            f"--token-auth-file={name}/tokens.csv --authorization-mode=RBAC --endpoint-reconciler-type=none "
            "--service-account-key-file=certs/server.crt --service-account-signing-key-file=certs/server.key "
            "--service-account-issuer=https://127.0.0.1 --service-cluster-ip-range=10.96.0.0/24"
        )
        self.process = Process(cluster.stack, name, [*command.split(), *flags])
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        until(
            "the API server is ready",
            lambda: self.call("GET", "/readyz") and self.call("GET", "/api/v1/namespaces/default"),
        )

    def request(
        self, method: str, path: str, body: Any = None
    ) -> tuple[http.client.HTTPSConnection, http.client.HTTPResponse]:
        kept, self.local.kept = getattr(self.local, "kept", None), None
        connection = kept or http.client.HTTPSConnection("127.0.0.1", self.port, timeout=PATIENCE, context=self.tls)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        connection.request(
            method, path, body and json.dumps(body), {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        )
        return connection, connection.getresponse()

    def call(self, method: str, path: str, body: Any = None, accept: tuple[int, ...] = (200, 201)) -> Any:
        connection, answer = self.request(method, path, body)
        text, self.local.kept = answer.read().decode(), connection
        if answer.status not in accept:
            raise OSError(f"{method} {path}: {answer.status} {text[:1000]}")
        return json.loads(text) if text.startswith("{") else text

    def create(self, path: str, name: str, **fields: Any) -> Any:
        """Repeats the request until the object exists."""
        return until(name, lambda: self.call("POST", path, {"metadata": {"name": name}, **fields}, (201, 409)))

    def names(self, path: str) -> list[str]:
        return [item["metadata"]["name"] for item in until(path, lambda: self.call("GET", path))["items"]]

    def watch(self, path: str, query: str) -> Iterator[Any]:
        return map(json.loads, self.request("GET", f"{path}?watch=1&{query}")[1])

    def define(self, kind: str) -> str:
        """Defines a custom resource, and returns its path."""
        version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
        plural = f"{kind.lower()}s"
        spec = {
            "group": "example.com",
            "scope": "Cluster",
            "names": {"plural": plural, "kind": kind},
            "versions": [version],
        }
        self.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", f"{plural}.example.com", spec=spec)
        return f"/apis/example.com/v1/{plural}"

    def kubectl(self, *words: str) -> str:
        server = [
            f"--server=https://127.0.0.1:{self.port}",
            "--certificate-authority=ca/ca.crt",
            f"--token={self.token}",
        ]
        return run("kubectl", "--kubeconfig=/dev/null", "--cache-dir=kubectl", *server, *words)
