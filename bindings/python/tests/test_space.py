"""Compression, pruning, and values that do not fit into memory."""

import io
import pickle
import random
from pathlib import Path

import pytest

import pentad
from conftest import disk_bytes


def test_compression_shrinks_values_also_in_a_worker(tmp_path: Path) -> None:
    with pentad.open(tmp_path, shared=True, compression=True) as db:
        db["a"] = bytes(100_000)
        pickled = pickle.dumps(db)
    with pickle.loads(pickled) as db:
        db["b"] = bytes(100_000)
    with pentad.open(tmp_path) as db:
        assert db["a"] == db["b"] == bytes(100_000)
        assert db.stats()["live_bytes"] < 10_000


def test_clear_prune_and_compact_free_the_space(tmp_path: Path) -> None:
    with pentad.open(tmp_path, durability="os") as db:
        for number in range(80):
            db[str(number)] = bytes(100_000)
        db.clear()
        db.compact()
        assert db.stats()["disk_bytes"] > 8_000_000
        assert db.prune(11) == 10
        assert db.oldest_batch() == 11
        assert db.prune() == 71
        db.compact()
    assert disk_bytes(tmp_path) < 1_000_000


@pytest.mark.parametrize("length", [0, 2_500_000])
def test_a_file_goes_in_and_out_in_pieces(db: pentad.Store, length: int) -> None:
    content = random.Random(1).randbytes(length)
    pieces: list[bytes] = []

    class Narrow:
        def write(self, data: bytes) -> int:
            pieces.append(data[:300_000])
            return len(pieces[-1])

    db.put_file("film", io.BytesIO(content))
    assert db.get_file("film", Narrow())
    assert not db.get_file("absent", Narrow())
    assert b"".join(pieces) == content


def test_a_file_that_fails_stores_nothing(db: pentad.Store) -> None:
    pieces = [b"first"]

    class Broken:
        def read(self, _: int = 0, /) -> bytes:
            return pieces.pop()

    with pytest.raises(IndexError):
        db.put_file("film", Broken())
    assert "film" not in db


@pytest.mark.parametrize("length", [0, 500, 3 << 20])
def test_a_file_commits_with_its_transaction(db: pentad.Store, length: int) -> None:
    content = random.Random(1).randbytes(length)
    with db.transaction() as transaction:
        transaction.put_file("film", io.BytesIO(content))
        transaction["title"] = b"film"
        assert "film" in transaction
        assert "film" not in db
    assert dict(db) == {b"film": content, b"title": b"film"}


def test_short_files_make_no_files(tmp_path: Path) -> None:
    with pentad.open(tmp_path / "store") as db:
        db.put_file("note", io.BytesIO(b"tea"))
        assert list(tmp_path.rglob("*.stream")) == []
