"""Snapshots, older commits, watches and namespaces."""

import threading
import tracemalloc
from pathlib import Path

import pytest

import pentad
from conftest import free_port, start_node, stop_node, the_command, until


def test_a_snapshot_stays_as_it_was(db: pentad.Store) -> None:
    db["a"] = b"1"
    with db.snapshot() as snapshot:
        db["a"] = b"2"
        db["b"] = b"2"
        assert snapshot["a"] == b"1"
        assert dict(snapshot) == {b"a": b"1"}
        assert len(snapshot) == 1
        assert "b" not in snapshot
        assert snapshot.get_many(["b", "a"]) == [None, b"1"]
        assert str(snapshot.sequence) in repr(snapshot)
    assert snapshot.closed
    with pytest.raises(pentad.ClosedError):
        snapshot["a"]


def test_a_long_range_of_a_snapshot_keeps_its_view_in_both_directions(db: pentad.Store) -> None:
    """The rows come in several chunks, and each chunk begins a new range."""
    rows = [(b"row:%03d" % number, b"old") for number in range(50)]
    for key, value in rows:
        db[key] = value
    with db.snapshot() as snapshot:
        db[b"row:030"] = b"new"
        forward = iter(snapshot.prefix(b"row:"))
        assert next(forward) == rows[0]
        del db[b"row:040"]
        assert list(forward) == rows[1:]
        assert list(reversed(snapshot.prefix(b"row:"))) == rows[::-1]


def test_snapshots_and_transactions_show_no_expired_key(db: pentad.Store) -> None:
    """On a cluster they read the last commit at its own time, so they saw keys that had expired since."""
    db["stays"] = b"1"
    db.put("gone", b"2", ttl=0.2)
    until("the key expires", lambda: "gone" not in db)
    with db.snapshot() as snapshot:
        assert dict(snapshot) == {b"stays": b"1"}
        assert len(snapshot) == 1
        assert "gone" not in snapshot
        assert snapshot.get("gone") is None
        assert snapshot.get_many(["gone", "stays"]) == [None, b"1"]
    with db.transaction() as transaction:
        transaction["gone"] = transaction.get("gone") or b"anew"
    assert db["gone"] == b"anew"


def test_a_watch_reports_the_expiries_since_its_snapshot(db: pentad.Store) -> None:
    """A copy that was listed and then watched kept a key that expired in between."""
    for ttl in (0.5, 4, 30):
        db.put("pass", b"1", ttl=ttl)
        snapshot = db.snapshot()
        if "pass" in snapshot:
            break
    until("the key expires", lambda: "pass" not in db)
    event = db.watch(start=snapshot.sequence + 1).poll(60)
    assert event is not None
    assert [(change.key, change.kind) for change in event.changes] == [(b"pass", "expire")]


def test_a_new_or_restarted_node_serves_snapshots_and_transactions(tmp_path: Path) -> None:
    """A node without a history refused to read its newest commit, until someone wrote."""
    command, address = the_command(), f"127.0.0.1:{free_port()}"
    for count in (b"", b"x"):
        node = start_node(command, tmp_path / "n1", address, "--insecure")
        try:
            with pentad.connect(address) as db, db.snapshot() as snapshot:
                with db.transaction() as transaction:
                    transaction["count"] = (transaction.get("count") or b"") + b"x"
                assert (snapshot.get("count") or b"", db["count"]) == (count, count + b"x")
                # Enough for a checkpoint when the node stops.
                db.update({f"filler:{number}": b"v" * 1000 for number in range(4000)})
        finally:
            stop_node(node)


def test_older_commits_can_be_read(with_engine: pentad.Store) -> None:
    with_engine["light"] = b"on"
    then = with_engine.sequence
    with_engine["light"] = b"off"
    assert with_engine.at(then)["light"] == b"on"
    with pytest.raises(pentad.NotRetainedError):
        with_engine.at(then + 100)


def test_a_watch_reports_commits_that_follow(db: pentad.Store) -> None:
    db["user:1"] = b"Ada"
    has_previous = "file://" not in repr(db)
    if not has_previous:
        with pytest.raises(pentad.UnsupportedError, match="bucket"):
            db.watch(previous=True)
    with db.watch("user:", previous=has_previous) as watch:
        assert watch.poll() is None
        with db.batch() as batch:
            batch["user:1"] = b"Grace"
            batch["other"] = b""
            batch.put("user:2", b"Alan", ttl=0.3)
        db.delete("user:1")
        event = next(watch)
        assert event.sequence == batch.sequence
        assert [(change.kind, change.key, change.value, change.previous) for change in event.changes] == [
            ("put", b"user:1", b"Grace", b"Ada" if has_previous else None),
            ("put", b"user:2", b"Alan", None),
        ]
        assert event.changes[1].deadline is not None
        # On a busy machine the key expires before the delete.
        later = [watch.poll(timeout=120) for _ in range(2)]
        changes = [[(change.kind, change.key) for change in it.changes] for it in later if it is not None]
        assert sorted(changes) == [[("delete", b"user:1")], [("expire", b"user:2")]]


def test_a_watch_begins_at_an_older_commit(db: pentad.Store) -> None:
    db["a"] = b"1"
    first = db.sequence
    db["b"] = b"2"
    with db.watch(start=first) as watch:
        assert [next(watch).changes[0].key, next(watch).changes[0].key] == [b"a", b"b"]
        resume_at = watch.resume_at
    db["c"] = b"3"
    with db.watch(key="c", start=resume_at) as watch:
        assert next(watch).changes[0].value == b"3"
    with pytest.raises(ValueError, match="not both"):
        db.watch("a", key="b")


def test_a_watch_resumes_after_a_large_range_delete(tmp_path: Path) -> None:
    """More than 1,048,576 deletes arrived as several events, so a watch from the next sequence lost some."""
    count = (1 << 20) + 1
    with pentad.open(tmp_path / "store", durability="os") as store:
        store.update((b"row:%07d" % number, b"") for number in range(count))
        with store.watch() as watch:
            store.delete_prefix("row:")
            store["later"] = b""
            event = next(watch)
            assert (len(event.changes), watch.resume_at) == (count, event.sequence + 1)
        with store.watch(start=event.sequence + 1) as watch:
            assert next(watch).changes[0].key == b"later"


def test_a_watch_says_that_commits_are_gone(tmp_path: Path) -> None:
    with pentad.open(tmp_path / "store", keep_commits=2, durability="os") as store:
        watch = store.watch()
        # A store keeps 16 MiB for its open watches.
        for _ in range(10):
            store["a"] = bytes(4 << 20)
        with pytest.raises(pentad.NotRetainedError):
            store.watch(start=1)
        with pytest.raises(pentad.NotRetainedError):
            next(watch)
        first = watch.resume_at
        assert first is not None
        assert [event.sequence for event in iter(watch.poll, None)] == list(range(first, 11))
        assert 1 < first <= 9


def test_a_closed_watch_ends_its_iteration_in_another_thread(db: pentad.Store) -> None:
    watch = db.watch()
    seen: list[pentad.WatchEvent] = []
    thread = threading.Thread(target=lambda: seen.extend(watch))
    thread.start()
    db["a"] = b"1"
    until("the event arrives", lambda: seen)
    watch.close()
    thread.join(timeout=120)
    assert not thread.is_alive()
    assert len(seen) == 1


def test_a_store_that_closes_ends_its_watches() -> None:
    with pentad.in_memory() as store:
        watch = store.watch()
    assert list(watch) == []


def test_namespaces_are_stores_of_their_own(db: pentad.Store) -> None:
    archive = db.namespace("archive")
    db["year"] = b"2026"
    archive["year"] = b"2025"
    assert db["year"] == b"2026"
    assert dict(archive) == {b"year": b"2025"}
    assert db.namespaces() == ["archive"]
    with db.batch() as batch:
        batch["year"] = b"2027"
        batch.within(archive)["year"] = b"2026"
    assert (db["year"], archive["year"]) == (b"2027", b"2026")
    # A namespace stays open as long as its store.
    archive.close()
    assert archive["year"] == b"2026"
    assert db.drop_namespace("archive")
    assert not db.drop_namespace("archive")
    with pytest.raises(pentad.InputError):
        db.namespace("")


def test_a_batch_cannot_span_two_stores(db: pentad.Store) -> None:
    with (
        pentad.in_memory() as other,
        pytest.raises(pentad.InputError),
        db.batch() as batch,
    ):
        batch.within(other)["a"] = b""


def test_a_watch_copies_a_long_value_only_on_request(local: pentad.Store) -> None:
    """An event once held a copy of each value, also of a stream that exceeded the memory."""
    value = bytes(4 << 20)
    local["key"] = b"short"
    with local.watch(previous=True) as watch:
        local["key"] = value
        tracemalloc.start()
        [change] = next(watch).changes
        view = change.view()
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
    assert peak < len(value)
    assert view == change.value == value
    assert change.view(previous=True) == change.previous == b"short"
