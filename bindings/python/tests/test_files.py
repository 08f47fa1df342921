"""Backups, checks and the errors of files."""

import subprocess
import sys
import time
from pathlib import Path

import pytest

import pentad
from conftest import free_port, start_node, stop_node, the_command


def test_backups_are_taken_listed_and_restored(with_engine: pentad.Store, tmp_path: Path) -> None:
    with_engine["a"] = b"1"
    progress: list[tuple[int, int]] = []
    first = with_engine.backup(tmp_path / "backups", progress=lambda done, total: progress.append((done, total)))
    with_engine["a"] = b"2"
    with_engine.backup(tmp_path / "backups")
    assert progress
    assert progress[-1][0] == progress[-1][1]
    assert [backup.number for backup in pentad.backups(tmp_path / "backups")] == [1, 2]
    assert pentad.restore(tmp_path / "backups", tmp_path / "newest").number == 2
    pentad.restore(tmp_path / "backups", tmp_path / "first", number=first.number)
    with pentad.open(tmp_path / "first") as store:
        assert store["a"] == b"1"


def test_an_exception_of_the_progress_callback_stops_a_backup(local: pentad.Store, tmp_path: Path) -> None:
    local["a"] = b"1"

    def stop(_done: int, _total: int) -> None:
        raise RuntimeError("enough")

    with pytest.raises(RuntimeError, match="enough"):
        local.backup(tmp_path / "backups", progress=stop)


def test_verify_finds_a_changed_byte(tmp_path: Path) -> None:
    with pentad.open(tmp_path / "store") as store:
        store["a"] = b"x" * 5000
        assert store.verify() == []
        assert store.stats()["keys"] == 1
        store.compact()
    for path in (tmp_path / "store").rglob("*"):
        content = path.read_bytes() if path.is_file() else b""
        at = content.find(b"x" * 5000)
        if at >= 0:
            path.write_bytes(content[: at + 9] + b"y" + content[at + 10 :])
    with pentad.open(tmp_path / "store") as store:
        (damage,) = store.verify()
        assert '"a"' in damage
        with pytest.raises(pentad.DamagedError, match="checksum"):
            store["a"]


def test_an_iteration_yields_the_rows_before_a_damaged_one(tmp_path: Path) -> None:
    with pentad.open(tmp_path / "store") as store:
        store.update(a=b"1", b=b"x" * 5000, c=b"3")
        store.compact()
    for path in (tmp_path / "store").rglob("*"):
        if path.is_file() and b"x" * 5000 in (content := path.read_bytes()):
            path.write_bytes(content.replace(b"x" * 5000, b"x" * 4999 + b"y"))
    with pentad.open(tmp_path / "store") as store:
        for rows in (iter(store.items()), iter(store.snapshot().items()), store.transaction().range()):
            assert next(rows) == (b"a", b"1")
            with pytest.raises(pentad.DamagedError):
                next(rows)
            with pytest.raises(pentad.DamagedError):
                next(rows)
        # The compaction skipped the damaged segment, and succeeded.
        store["a"] = b"2"
        store.prune()
        with pytest.raises(pentad.DamagedError):
            store.compact()


def test_a_store_is_open_once(tmp_path: Path) -> None:
    with pentad.open(tmp_path / "store"):
        with pytest.raises(pentad.LockedError) as caught:
            pentad.open(tmp_path / "store")
        assert str(tmp_path / "store") in str(caught.value)
        with pytest.raises(pentad.LockedError):
            pentad.open(tmp_path / "store", lock_timeout=0.3)
    pentad.open(tmp_path / "store").close()


def test_errors_are_also_those_that_python_has_for_them(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError) as missing:
        pentad.open(tmp_path / "store", create=False)
    assert isinstance(missing.value, pentad.StoreNotFoundError)
    (tmp_path / "file").write_text("no store")
    with pytest.raises(pentad.Error):
        pentad.open(tmp_path / "file")
    with pytest.raises(ValueError, match="durability"):
        pentad.open(tmp_path / "store", durability="none")  # type: ignore[arg-type]
    store = pentad.open(tmp_path / "store", durability="os", alignment=64)
    store["a"] = b"1"
    store.sync()
    with pytest.raises(KeyError) as renamed, store.batch() as batch:
        batch.rename("absent", "b")
    assert "absent" in str(renamed.value)
    with pytest.raises(ValueError, match="65535"):
        store[bytes(70_000)] = b""
    store.close()
    store.close()
    for use in (lambda: store["a"], lambda: len(store), lambda: list(store), lambda: store.put("a", b"")):
        with pytest.raises(pentad.ClosedError):
            use()


def test_a_cluster_compacts_and_verifies_its_nodes(cluster: pentad.Store) -> None:
    cluster["a"] = b"1"
    cluster.compact()
    assert cluster.verify() == []
    assert cluster.stats()["keys"] == 1
    with pytest.raises(NotImplementedError, match="only a directory"):
        cluster.restored_at()


def test_a_node_that_is_not_there_is_a_connection_error() -> None:
    with pytest.raises(ConnectionError):
        pentad.connect("127.0.0.1:1", deadline=0.5)
    with pytest.raises(ValueError, match="address"):
        pentad.connect()


def test_the_backups_of_a_cluster_go_on_after_a_recovery(tmp_path: Path) -> None:
    """A recovered cluster has a new id, so its directory of backups refused it."""
    command, first, second = the_command(), f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}"
    nodes = [start_node(command, tmp_path / "n1", first, "--insecure", "--new-cluster")]
    try:
        nodes.append(start_node(command, tmp_path / "n2", second, "--insecure", "--join", first))
        deadline = time.monotonic() + 60
        members = [command, "--endpoints", first, "--json", "cluster", "members"]
        while b'"follower"' not in subprocess.run(members, capture_output=True, check=False).stdout:
            assert time.monotonic() < deadline, "the second node does not vote"
            time.sleep(0.1)
        with pentad.connect(first) as db:
            assert db.backup(tmp_path / "backups").number == 1
        for node in nodes:
            node.kill()
            node.wait()
        subprocess.run([command, "--store", tmp_path / "n1", "cluster", "recover", "--yes"], check=True)
        nodes.append(start_node(command, tmp_path / "n1", first, "--insecure"))
        with pentad.connect(first) as db:
            db["after"] = b"1"
            assert db.backup(tmp_path / "backups").number == 2
    finally:
        for node in nodes:
            stop_node(node)


def test_a_warning_of_the_store_reaches_the_logger(tmp_path: Path) -> None:
    """The program exits at once, and still logs the warning. A process gives this kind of warning only once."""
    program = (
        "import logging, sys, pentad\n"
        "logging.basicConfig(stream=sys.stdout, format='%(name)s %(levelname)s %(message)s')\n"
        "pentad.open(sys.argv[1]).close()\n"
        "pentad.open(sys.argv[1], alignment=64).close()\n"
    )
    done = subprocess.run([sys.executable, "-c", program, tmp_path], capture_output=True, text=True, check=True)
    assert done.stdout.startswith("pentad WARNING ")
    assert "align" in done.stdout
    assert not done.stderr


def test_a_backup_links_files_only_on_request(tmp_path: Path) -> None:
    with pentad.open(tmp_path / "store") as store:
        store["a"] = b"1"
        store.prune()
        store.compact()
        store.backup(tmp_path / "copies")
        store.backup(tmp_path / "links", hard_links=True)
    links = {to: max(file.stat().st_nlink for file in tmp_path.glob(f"{to}/segments/*")) for to in ("copies", "links")}
    assert links == {"copies": 1, "links": 2}
