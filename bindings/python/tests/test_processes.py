"""Threads, forks, signals, and the end of the interpreter."""

import multiprocessing
import signal
import socket
import subprocess
import sys
import textwrap
import threading
import time
from pathlib import Path

import pytest

import pentad


def python(program: str, *arguments: str) -> subprocess.Popen[str]:
    """Starts a program in an interpreter of its own."""
    line = [sys.executable, "-W", "error", "-c", textwrap.dedent(program), *arguments]
    return subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def test_threads_share_a_store(db: pentad.Store) -> None:
    def write(thread: int) -> None:
        for number in range(50):
            db[f"{thread}:{number}"] = b"x"
            db.increment("sum")

    threads = [threading.Thread(target=write, args=(thread,)) for thread in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert db["sum"] == b"400"
    assert len(db) == 401


def test_others_run_while_one_waits_for_a_store(tmp_path: Path) -> None:
    opened: list[pentad.Store] = []
    waiting = threading.Thread(target=lambda: opened.append(pentad.open(tmp_path / "store", lock_timeout=120)))
    with pentad.open(tmp_path / "store"):
        waiting.start()
        with pytest.raises(pentad.LockedError):
            pentad.open(tmp_path / "store", lock_timeout=0.5)
        assert waiting.is_alive()
    # The other thread gets the store only if this one could run and close it.
    waiting.join()
    opened.pop().close()


def _use_of_the_parent(store: pentad.Store, answers: "multiprocessing.SimpleQueue[str]") -> None:
    try:
        store["child"] = b"1"
    except pentad.ForkedError as error:
        answers.put(str(error))


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.skipif(not hasattr(signal, "SIGUSR1"), reason="this system has no fork")
def test_a_forked_child_leaves_the_stores_of_its_parent_alone(tmp_path: Path) -> None:
    context = multiprocessing.get_context("fork")
    with pentad.open(tmp_path / "store") as store:
        store["parent"] = b"1"
        answers: multiprocessing.SimpleQueue[str] = context.SimpleQueue()
        child = context.Process(target=_use_of_the_parent, args=(store, answers))
        child.start()
        child.join()
        assert not answers.empty()
        assert "belongs to the parent" in answers.get()
        # The child has neither closed the store nor released its lock.
        with pytest.raises(pentad.LockedError):
            pentad.open(tmp_path / "store")
        store["parent"] = b"2"
        assert store.verify() == []
    with pentad.open(tmp_path / "store") as store:
        assert dict(store) == {b"parent": b"2"}


@pytest.mark.skipif(not hasattr(signal, "SIGUSR1"), reason="this system has no fork")
def test_a_child_that_exits_in_order_does_not_touch_them_either(tmp_path: Path) -> None:
    program = """
        import os, sys, pentad
        store = pentad.open(sys.argv[1])
        rows = iter(store.items())
        watch = store.watch()
        store["a"] = b"1"
        if os.fork() == 0:
            # A store of its own works in the child, and the exit closes that one alone.
            own = pentad.open(sys.argv[2])
            own["b"] = b"2"
            sys.exit()
        os.wait()
        store["a"] = b"2"
        print(store.verify(), dict(store))
    """
    running = python(program, str(tmp_path / "parent"), str(tmp_path / "child"))
    output, errors = running.communicate(timeout=60)
    assert (output, errors, running.returncode) == ("[] {b'a': b'2'}\n", "", 0)
    assert dict(pentad.open(tmp_path / "child")) == {b"b": b"2"}


@pytest.mark.skipif(not hasattr(signal, "SIGUSR1"), reason="this system has no fork")
def test_a_forked_child_connects_anew(cluster: pentad.Store, node: str) -> None:
    program = """
        import os, sys, warnings, pentad
        warnings.simplefilter("ignore", DeprecationWarning)
        db = pentad.connect(sys.argv[1])
        held = db.snapshot(), db.transaction(), db.watch(), iter(db)
        if os.fork() == 0:
            try:
                held[0].get("a")
            except pentad.ForkedError:
                db["child"] = b"1"
            sys.exit()
        os.wait()
        db["parent"] = b"1"
    """
    running = python(program, node)
    assert (*running.communicate(timeout=60), running.returncode) == ("", "", 0)
    assert list(cluster) == [b"child", b"parent"]


def test_an_interpreter_may_end_with_an_open_store(tmp_path: Path) -> None:
    program = """
        import sys, threading, pentad
        store = pentad.open(sys.argv[1], durability="os")
        threading.Thread(target=list, args=[store.watch()], daemon=True).start()
        store["a"] = b"1"
    """
    running = python(program, str(tmp_path / "store"))
    output, errors = running.communicate(timeout=60)
    assert (output, errors, running.returncode) == ("", "", 0)
    with pentad.open(tmp_path / "store") as store:
        assert store["a"] == b"1"


@pytest.mark.parametrize(
    "call",
    [
        "next(store.watch())",
        "pentad.open(sys.argv[1], lock_timeout=60)",
        "pentad.open(sys.argv[2], deadline=60)",
        "store.transact(lambda transaction: next(store.watch()))",
    ],
)
def test_ctrl_c_ends_a_long_call(tmp_path: Path, call: str) -> None:
    program = f"""
        import signal, sys, pentad
        # Programs that a script starts in the background ignore Ctrl-C.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        store = pentad.open(sys.argv[1])
        try:
            print("ready", flush=True)
            {call}
        except KeyboardInterrupt:
            print("interrupted")
    """
    # A node that accepts connections and never answers.
    with socket.create_server(("127.0.0.1", 0)) as silent:
        running = python(program, str(tmp_path / "store"), f"pentad://127.0.0.1:{silent.getsockname()[1]}")
        assert running.stdout is not None
        assert running.stdout.readline() == "ready\n"
        time.sleep(0.3)
        running.send_signal(signal.SIGINT)
        # The calls themselves wait for a minute or more.
        output, errors = running.communicate(timeout=30)
    assert (output, errors, running.returncode) == ("interrupted\n", "", 0)


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_a_forked_child_keeps_only_the_files_of_its_views(tmp_path: Path) -> None:
    """An idle worker once kept every segment that its parent had at the fork."""
    program = """
        import ctypes, os, pathlib, sys, pentad
        plain, viewed = (pentad.open(f"{sys.argv[1]}/{name}") for name in ["plain", "viewed"])
        plain["key"] = viewed["key"] = b"value"
        plain.view("key")
        view = viewed.view("key")
        if ctypes.PyDLL(None).fork() == 0:
            files = pathlib.Path("/proc/self/maps").read_text().split()
            files += map(os.path.realpath, pathlib.Path("/proc/self/fd").iterdir())
            kept = [file for file in files if "/plain/" in file and not file.endswith("head")]
            print(kept, bytes(view), plain["key"], flush=True)
            os._exit(0)
        os.wait()
    """
    assert python(program, str(tmp_path)).communicate() == ("[] b'value' b'value'\n", "")
