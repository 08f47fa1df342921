"""The steps of a Kubernetes API server."""

import itertools
import re
from pathlib import Path

from api_server import MAPS, ApiServer
from servers import Cluster, passed, until

STATEFUL_SET = Path(__file__).resolve().parents[3] / "deploy/statefulset.yaml"
SECRETS = "/api/v1/namespaces/default/secrets"
EVENTS = "/api/v1/namespaces/default/events"


def steps(cluster: Cluster) -> None:
    api = ApiServer(cluster, "--etcd-compaction-interval=5s", "--event-ttl=5s")
    names = [f"a{number:02}" for number in range(20)]
    for count, name in enumerate(names, 1):
        api.create(MAPS, name)
        # A write to another resource leaves the cache behind, until a progress request brings it up to date.
        api.create(SECRETS, name)
        assert api.names(MAPS) == names[:count]
    from_cache = r'consistent_read_total\{fallback="false",[^}]*resource="configmaps",success="true"\}'
    assert re.search(from_cache, api.call("GET", "/metrics"))
    passed("consistent lists from the cache")

    events = api.watch(MAPS, "sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan")
    initial = itertools.takewhile(lambda event: event["type"] != "BOOKMARK", events)
    assert sorted(event["object"]["metadata"]["name"] for event in initial) == names
    passed("a streamed list")

    widgets = api.define("Widget")
    old = api.create(widgets, "one", apiVersion="example.com/v1", kind="Widget")
    api.call("PATCH", f"{widgets}/one", {"metadata": {"labels": {"size": "large"}}})
    api.call("PUT", f"{widgets}/one", old, (409,))
    assert api.names(f"{widgets}?labelSelector=size%3Dlarge") == ["one"]
    passed("a custom resource")

    api.kubectl("apply", "--validate=strict", "--warnings-as-errors", f"--filename={STATEFUL_SET}")
    passed("the StatefulSet of deploy/")

    api.create(EVENTS, "short", involvedObject={"namespace": "default"})
    exact = f"{widgets}?resourceVersionMatch=Exact&resourceVersion={old['metadata']['resourceVersion']}"
    until("the revision is compacted", lambda: api.call("GET", exact, accept=(410,)))
    until("the event expires", lambda: "short" not in api.names(EVENTS))
    passed("compaction, and the expiry of an event")

    leader = cluster.leader()
    leader.kill()
    later = [f"b{number:02}" for number in range(20)]
    for name in later:
        api.create(MAPS, name)
    until("the list is complete", lambda: api.names(MAPS) == names + later)
    # The API server may end a watch, but it must not skip or repeat an event.
    changes = itertools.takewhile(
        lambda event: event["type"] != "ERROR", (it for it in events if it["type"] != "BOOKMARK")
    )
    seen = [event["object"]["metadata"]["name"] for event in itertools.islice(changes, len(later))]
    assert seen == later[: len(seen)], seen
    leader.start()
    cluster.wait_until_healthy()
    passed(f"a killed leader; the open watch got {len(seen)} of {len(later)} events")

    for number in range(100):
        api.create(SECRETS, f"large{number}", stringData={"a": "x" * 700_000})
    for process in [api.process, *cluster.nodes]:
        process.kill()
    for node in cluster.nodes:
        node.start()
    cluster.wait_until_healthy()
    api.process.start()
    api.wait_until_ready()
    assert (api.names(MAPS), api.names(widgets), len(api.names(SECRETS))) == (names + later, ["one"], 120)
    passed("a restart of everything, with 70 MB of Secrets")
    api.process.kill()


def many_resources(cluster: Cluster) -> None:
    """Each API server opens a connection and a watch for each resource."""
    first = ApiServer(cluster)
    paths = [first.define(f"Kind{number}") for number in range(500)]
    servers = [first, ApiServer(cluster), ApiServer(cluster)]
    for api, path in itertools.product(servers, paths):
        api.call("GET", f"{path}?limit=1", accept=(200, 404, 429))
    for number, path in enumerate(paths):
        first.create(path, "one", apiVersion="example.com/v1", kind=f"Kind{number}")
    for api, path in itertools.product(servers, paths):
        assert api.names(path) == ["one"]
    connections = [len(node.child.net_connections()) for node in cluster.nodes]
    assert not any("limit of connections" in node.log.read_text() for node in cluster.nodes)
    passed(f"three API servers with 500 custom resources; the nodes have {connections} connections")
    for api in servers:
        api.process.kill()
