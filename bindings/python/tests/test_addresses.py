"""`pentad.open` takes a directory, a cluster or a bucket."""

from pathlib import Path
from typing import Any

import pytest

import pentad
from conftest import HAS_BUCKETS


def test_a_cluster_opens_by_its_address(cluster: pentad.Store, node: str) -> None:
    with pentad.open(f"pentad://{node},{node}", deadline=30) as db:
        db["a"] = b"1"
        archive, snapshot = db.namespace("archive"), db.snapshot()
    assert cluster["a"] == b"1"
    for reader in (db, archive, snapshot):
        assert reader.closed
        with pytest.raises(pentad.ClosedError):
            reader.get("a")


def test_a_path_object_is_always_a_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Verbatim:
        def __fspath__(self) -> str:
            return "pentad://first"

    monkeypatch.chdir(tmp_path)
    (tmp_path / "pentad:").mkdir()
    pentad.open(Verbatim()).close()
    pentad.open("./pentad://second").close()
    assert sorted(path.name for path in (tmp_path / "pentad:").iterdir()) == ["first", "second"]


def test_nodes_without_a_scheme_open_only_an_existing_directory(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(tmp_path)
    with pytest.raises(pentad.InputError, match="pentad://HOST:PORT"):
        pentad.open("a:7420,b:7420")
    assert not list(tmp_path.iterdir())
    pentad.open("./a:7420,b:7420").close()
    pentad.open("a:7420,b:7420").close()


@pytest.mark.parametrize("nodes", ["", "127.0.0.1:0", "secret@127.0.0.1", "127.0.0.1/secret"])
def test_a_wrong_address_of_a_cluster_is_refused(nodes: str) -> None:
    with pytest.raises(pentad.InputError, match="pentad://HOST:PORT") as caught:
        pentad.open(f"pentad://{nodes}")
    assert "secret" not in str(caught.value)


def test_a_place_names_the_keyword_that_it_cannot_follow(node: str, tmp_path: Path) -> None:
    of_files: dict[str, Any] = {"durability": "os", "alignment": 64, "whole_history": True}
    of_files |= {"shared": True, "follow": True, "size_max": 1 << 20, "evict": True}
    of_nodes: dict[str, Any] = {"certs": tmp_path, "token": "secret", "token_file": tmp_path}
    refused = [
        ("a directory", str(tmp_path / "store"), of_nodes | {"deadline": 1, "take_over": True}),
        ("a cluster", f"pentad://{node}", of_files | {"read_only": True, "keep_commits": 1, "lock_timeout": 1}),
        ("a bucket", (tmp_path / "bucket").as_uri(), of_files | of_nodes),
    ]
    for place, address, keywords in refused:
        for name, value in keywords.items():
            with pytest.raises(pentad.InputError, match=f"`{name}` is for .*, not for {place}"):
                pentad.open(address, **{name: value})
    assert list(tmp_path.iterdir()) == []


if HAS_BUCKETS:

    def test_a_bucket_is_there_again_when_it_is_opened_again(tmp_path: Path) -> None:
        url = (tmp_path / "bucket").as_uri()
        with pytest.raises(pentad.StoreNotFoundError):
            pentad.open(url, create=False)
        with pentad.open(url, keep_commits=10, deadline=30) as db:
            db["a"] = b"1"
            db.compact()
            assert db.verify() == []
            assert db.stats()["keys"] == 1
            with pytest.raises(pentad.UnsupportedError, match="bucket"):
                db.backup_continuously(tmp_path / "backups")
        with pytest.raises(pentad.ClosedError):
            db["a"]
        db.close()
        with pentad.open(url, read_only=True) as db:
            assert dict(db) == {b"a": b"1"}
            with pytest.raises(pentad.ReadOnlyError):
                db["a"] = b"2"

    def test_a_second_writer_of_a_bucket_is_refused_unless_it_takes_over(tmp_path: Path) -> None:
        url = (tmp_path / "bucket").as_uri()
        with pentad.open(url) as first:
            with pytest.raises(pentad.LockedError, match="take over"):
                pentad.open(url, lock_timeout=0.1)
            first["a"] = b"1"
            with pentad.open(url, take_over=True) as second:
                second["a"] = b"2"
                # The outcome is unknown if the write starts before the handle has noticed its successor.
                with pytest.raises((pentad.ClosedError, pentad.OutcomeUnknownError), match="another writer"):
                    first["a"] = b"3"
                with pytest.raises(pentad.ClosedError, match="another writer"):
                    first["a"]

else:

    def test_a_package_without_buckets_says_how_to_build_them_in(tmp_path: Path) -> None:
        with pytest.raises(pentad.UnsupportedError, match="--features=s3"):
            pentad.open((tmp_path / "bucket").as_uri())
        assert list(tmp_path.iterdir()) == []
