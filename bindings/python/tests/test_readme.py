"""The examples of the README do what they say.

Each block of Python runs, in the order of the page. If a comment follows an expression on its line, the comment is the
value of the expression. A block that begins with the name of a file is a program, and runs in processes of its own.
"""

import ast
import os
import re
import select
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

import pentad

README = Path(__file__).parent.parent / "README.md"
BLOCK = re.compile(r"^```python\n(.*?)^```$", re.DOTALL | re.MULTILINE)
BLOCKS = BLOCK.findall(README.read_text())
PROGRAMS = {name[1]: block for block in BLOCKS if (name := re.match(r"# (\w+\.py)\n", block))}

# A request with a query holds its worker until the test sends a byte.
GUNICORN_HOOKS = """
import os

def pre_request(worker, request):
    if request.query:
        os.write(1, b"%d\\n" % os.getpid())
        os.read(0, 1)
"""


def run(block: str, names: dict[str, object]) -> int:
    """Runs a block; returns how many values were compared."""
    lines, compared = block.splitlines(), 0
    for statement in ast.parse(block).body:
        assert statement.end_lineno is not None
        comment = lines[statement.end_lineno - 1][statement.end_col_offset :].partition("# ")[2]
        if isinstance(statement, ast.Expr) and comment:
            value = eval(ast.unparse(statement), names)
            assert repr(value) == comment, ast.unparse(statement)
            compared += 1
        else:
            exec(compile(ast.Module([statement], []), str(README), "exec"), names)
    return compared


def test_the_examples_of_the_readme(node: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with pentad.connect(node) as cluster:
        cluster.clear()
    names: dict[str, object] = {}
    compared = sum(
        run(block.replace("127.0.0.1:7420", node), names) for block in BLOCKS if block not in PROGRAMS.values()
    )
    assert compared >= 30


def test_the_memoized_function(tmp_path: Path) -> None:
    (tmp_path / "fibonacci.py").write_text(BLOCKS[0])
    for _ in range(2):
        output = subprocess.check_output([sys.executable, "fibonacci.py"], cwd=tmp_path, timeout=120)
        assert output == b"354224848179261915075\n"
    with pentad.open(tmp_path / "cache" / "cache.pentad") as db:
        assert db.sequence == 101, "the second run computes nothing"


def test_the_examples_of_the_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    page = (README.parents[2] / "docs" / "guide" / "python-cache.md").read_text()
    assert run("".join(BLOCK.findall(page)), {}) >= 8


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_the_data_loader(tmp_path: Path, method: str) -> None:
    choice = f"import multiprocessing; multiprocessing.set_start_method({method!r}, force=True)\n"
    (tmp_path / "loader.py").write_text(choice + PROGRAMS["loader.py"])
    assert subprocess.check_output([sys.executable, "loader.py"], cwd=tmp_path, timeout=120) == b"16000.0\n"


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux for a fork beside threads")
@pytest.mark.parametrize("options", [[], ["--preload"]], ids=["plain", "preload"])
def test_the_web_workers_count_every_visit_through_kills(tmp_path: Path, options: list[str]) -> None:
    (tmp_path / "app.py").write_text(PROGRAMS["app.py"])
    (tmp_path / "gunicorn.conf.py").write_text(GUNICORN_HOOKS)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port, descriptor = listener.getsockname()[1], listener.fileno()
        line = ["-m", "gunicorn", "--workers=4", "--no-control-socket", "--timeout=120", f"--bind=fd://{descriptor}"]
        server = subprocess.Popen(
            [sys.executable, *line, *options, "app:app"],
            cwd=tmp_path,
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            pass_fds=[descriptor],
            process_group=0,
        )

    def visit(path: str) -> int:
        with closing(HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
            connection.request("GET", path)
            return int(connection.getresponse().read())

    counts: list[int] = []
    with server, ThreadPoolExecutor(4) as clients:
        assert server.stdin is not None
        assert server.stdout is not None
        try:
            # The oldest worker dies in each round. Without --preload, one of them has opened the store first.
            for _ in range(5):
                held = clients.map(visit, ["/?hold"] * 4)
                workers = {int(server.stdout.readline()) for _ in range(4)}
                assert len(workers) == 4
                server.stdin.write(bytes(4))
                counts += [*held, *clients.map(visit, ["/"] * 16)]
                with os.fdopen(os.pidfd_open(min(workers))) as ended:
                    os.kill(min(workers), signal.SIGKILL)
                    select.select([ended], [], [])
        finally:
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)
    assert sorted(counts) == list(range(1, 101))
    with pentad.open(tmp_path / "visits.pentad", lock_timeout=60) as db:
        assert db == {b"/": b"100"}
