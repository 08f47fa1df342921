"""Batches, transactions, conditions, counters and times to live."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

import pentad


def test_a_batch_is_committed_as_one(db: pentad.Store) -> None:
    db.update({"old": b"", "x1": b"", "x2": b"", "y1": b""})
    before = db.sequence
    with db.batch() as batch:
        batch["a"] = b"1"
        batch.put("b", b"2")
        batch.increment("count", 5)
        batch.rename("old", "new")
        batch.delete("absent")
        batch.delete_prefix("x")
        del batch["y":"z"]
        assert len(batch) == 7
    assert batch.sequence == db.sequence == before + 1
    assert dict(db) == {b"a": b"1", b"b": b"2", b"count": b"5", b"new": b""}


def test_a_batch_is_discarded_when_its_block_raises(db: pentad.Store) -> None:
    with pytest.raises(RuntimeError), db.batch() as batch:
        batch["a"] = b"1"
        raise RuntimeError
    assert len(db) == 0
    with pytest.raises(pentad.ClosedError):
        batch["b"] = b"2"


def test_a_condition_that_does_not_hold_stops_the_batch(db: pentad.Store) -> None:
    db["stock"] = b"3"
    info = db.info("stock")
    assert info is not None
    with db.batch() as batch:
        batch.ensure("stock", b"3")
        batch.ensure("lock", None)
        batch.ensure_present("stock")
        batch.ensure_unmodified("stock", info.sequence)
        batch["stock"] = b"2"
    expectations: list[Callable[[pentad.Batch], None]] = [
        lambda batch: batch.ensure("stock", b"3"),
        lambda batch: batch.ensure("stock", None),
        lambda batch: batch.ensure_present("lock"),
        lambda batch: batch.ensure_unmodified("stock", info.sequence),
    ]
    for ensure in expectations:
        with pytest.raises(pentad.ConditionError), db.batch() as batch:
            ensure(batch)
            batch["stock"] = b"9"
    assert db["stock"] == b"2"


def test_compare_and_set(db: pentad.Store) -> None:
    assert db.compare_and_set("leader", None, b"a")
    assert not db.compare_and_set("leader", None, b"b")
    assert db.compare_and_set("leader", b"a", b"b")
    assert db["leader"] == b"b"


def test_a_transaction_sees_its_own_writes_and_commits_at_the_end(db: pentad.Store) -> None:
    db["a"] = b"1"
    with db.transaction() as transaction:
        transaction["a"] = transaction["a"] + b"1"
        transaction["b"] = b"2"
        transaction.delete("c")
        assert transaction["a"] == b"11"
        assert "b" in transaction
        assert transaction.get("c") is None
        assert db["a"] == b"1"
        with pytest.raises(KeyError):
            del transaction["c"]
    assert dict(db) == {b"a": b"11", b"b": b"2"}


def test_a_transaction_conflicts_with_a_commit_in_between(db: pentad.Store) -> None:
    db["a"] = b"1"
    with pytest.raises(pentad.ConflictError), db.transaction() as transaction:
        transaction["b"] = transaction["a"]
        db["a"] = b"2"
    with pytest.raises(pentad.ConflictError), db.transaction() as transaction:
        transaction.get("absent")
        transaction["b"] = b""
        db["absent"] = b"no more"
    assert "b" not in db


def test_transact_repeats_its_function_until_no_commit_interferes(db: pentad.Store) -> None:
    db["a"] = b"0"
    runs = []

    def add(transaction: pentad.Transaction) -> int:
        value = int(transaction["a"])
        runs.append(value)
        if len(runs) < 3:
            db["a"] = b"%d" % (value + 10)
        transaction["a"] = b"%d" % (value + 1)
        return value

    assert db.transact(add) == 20
    assert runs == [0, 10, 20]
    assert db["a"] == b"21"

    def fail(transaction: pentad.Transaction) -> None:
        transaction["a"] = b"lost"
        raise RuntimeError

    with pytest.raises(RuntimeError):
        db.transact(fail)
    assert db["a"] == b"21"


def test_a_transaction_reads_ranges(db: pentad.Store) -> None:
    db.update({"a": b"1", "b": b"2", "c": b"3"})
    with db.transaction() as transaction:
        transaction.delete("a")
        transaction["bb"] = b"new"
        assert list(transaction["a":"c"]) == [(b"b", b"2"), (b"bb", b"new")]
        assert list(transaction.prefix("b")) == [(b"b", b"2"), (b"bb", b"new")]
    with pytest.raises(pentad.ConflictError), db.transaction() as transaction:
        list(transaction.range())
        transaction["sum"] = b"6"
        db["d"] = b"4"


def test_transact_loses_no_update_of_a_hot_key(db: pentad.Store) -> None:
    def append(transaction: pentad.Transaction) -> None:
        transaction["hot"] = transaction.get("hot", b"") + b"x"

    def count_runs(_: int) -> int:
        runs = []

        def run(transaction: pentad.Transaction) -> None:
            runs.append(1)
            append(transaction)

        db.transact(run)
        return len(runs)

    with ThreadPoolExecutor(16) as threads:
        assert max(threads.map(count_runs, range(80))) <= 6
    assert db["hot"] == b"x" * 80


def test_a_consumer_of_a_queue_does_not_conflict_with_its_producer(db: pentad.Store) -> None:
    db.update({"job:1": b"a", "job:2": b"b", "job:3": b"c"})

    def take(transaction: pentad.Transaction) -> tuple[bytes, bytes] | None:
        assert next(transaction.prefix("job:")) == transaction.first("job:")
        db.increment("job:4")
        return transaction.pop_first("job:")

    assert (db.transact(take), db["job:4"]) == ((b"job:1", b"a"), b"1")


def test_a_transaction_reads_from_the_end_and_spans_namespaces(db: pentad.Store) -> None:
    db.update({"a": b"1", "b": b"2", "c": b"3", "d": b"4", "e": b"5"})
    archive = db.namespace("archive of a transaction")
    with db.transaction() as transaction:
        transaction.delete_range("b", "c")
        transaction.delete_prefix("e")
        assert (transaction.pop_last(), transaction.last()) == ((b"d", b"4"), (b"c", b"3"))
        assert list(transaction.range(reverse=True)) == [(b"c", b"3"), (b"a", b"1")]
        assert transaction.get_many(["b", "a"]) == [None, b"1"]
        transaction.in_namespace("archive of a transaction")
        transaction["d"] = b"4"
    assert (list(db), list(archive)) == ([b"a", b"c"], [b"d"])
    db.drop_namespace("archive of a transaction")


def test_counters(db: pentad.Store) -> None:
    assert db.increment("visits") == 1
    assert db.increment("visits", 41) == 42
    assert db["visits"] == b"42"
    db["name"] = b"Ada"
    with pytest.raises(pentad.WrongTypeError):
        db.increment("name")


def test_f47_counters_and_puts_keep_deadlines(db: pentad.Store) -> None:
    """An increment removed the deadline, so a rate limit never started again."""
    deadline = datetime(2100, 1, 1, tzinfo=UTC)
    assert db.increment("of the store", ttl=deadline) == 1
    with db.batch() as batch:
        batch.increment("of a batch", ttl=deadline)
    db.transact(lambda transaction: transaction.increment("of a transaction", ttl=deadline))
    for key in ["of the store", "of a batch", "of a transaction"]:
        db.put(key, b"10", ttl="keep")
        assert db.increment(key, ttl=1) == 11
        with db.transaction() as transaction:
            transaction.put(key, b"20", ttl="keep")
            assert transaction.increment(key) == 21
        with db.transaction() as transaction:
            assert (transaction.deadline(key), transaction.deadline("absent")) == (deadline, None)


def test_f47_a_counter_refuses_an_overflow(db: pentad.Store) -> None:
    """The sum saturated."""
    db.increment("n", 2**63 - 1)
    with pytest.raises(pentad.InputError, match="overflows"):
        db.increment("n")
    assert int(db["n"]) == 2**63 - 1


def test_entries_expire(db: pentad.Store) -> None:
    db.put("a", b"1", ttl=0.05)
    db.put("b", b"1", ttl=timedelta(hours=1))
    db["c"] = b"1"
    assert db.expire("c", 600)
    assert not db.expire("absent", 60)
    info = db.info("b")
    assert info is not None
    assert info.deadline is not None
    assert timedelta(minutes=59) < info.deadline - datetime.now(UTC) <= timedelta(hours=1)
    # In a cluster an entry ends with the next tick of the replicated clock.
    limit = time.monotonic() + 120
    while "a" in db and time.monotonic() < limit:
        time.sleep(0.02)
    assert list(db) == [b"b", b"c"]
    assert db.expire("b", None)
    info = db.info("b")
    assert info is not None
    assert info.deadline is None
    with pytest.raises(ValueError, match="0 seconds or more"):
        db.put("a", b"", ttl=-1)
    with pytest.raises(TypeError, match="timedelta"):
        db.put("a", b"", ttl="soon")  # type: ignore[arg-type]


def test_replace_returns_the_previous_value_and_takes_a_deadline(db: pentad.Store) -> None:
    assert db.replace("a", b"1", ttl=datetime(2100, 1, 1, tzinfo=UTC)) is None
    assert db.replace("a", b"2", ttl=datetime(2000, 1, 1, tzinfo=UTC)) == b"1"
    assert "a" not in db
    with pytest.raises(ValueError, match="time zone"):
        db.put("a", b"", ttl=datetime(2100, 1, 1))


def test_a_transaction_counts_and_sets_deadlines(db: pentad.Store) -> None:
    db.update(a=b"", b=b"")
    with db.transaction() as transaction:
        transaction["c"] = b""
        assert (transaction.count("b"), transaction.sequence) == (2, db.sequence)
        transaction.expire("a", 3600)
        transaction.commit(durability="os")
    info = db.info("a")
    assert info is not None
    assert info.deadline is not None
