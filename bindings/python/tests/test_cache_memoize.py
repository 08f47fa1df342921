"""`memoize` used to return the results of other functions, and to fail together with its cache."""

import asyncio
import runpy
import subprocess
import sys
import threading
from collections.abc import Callable
from functools import wraps
from pathlib import Path
from types import SimpleNamespace

import pytest

import pentad

MODULE = "@cache.memoize()\ndef load(): return answer\nresult = load()"


@pytest.fixture(autouse=True)
def _without_the_threads_of_other_tests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("threading.active_count", lambda: 1)


def returning(value: object) -> Callable[[], str]:
    def answer() -> str:
        return repr(value)

    return answer


def repeated(times: int) -> Callable[[], str]:
    inner = returning(7)
    return wraps(inner)(lambda: inner() * times)


def test_closures_wrappers_and_bound_methods_share_no_results(tmp_path: Path) -> None:
    functions: list[Callable[[], object]] = [repeated(2), repeated(3), [1].copy, [2].copy]
    functions += [Path("a").as_posix, Path("b").as_posix]
    functions += map(returning, [1, 1.0, True, "1", (1,), [1], [2], object(), object(), int, str, min, max])
    with pentad.Cache(tmp_path) as cache:
        for function in functions:
            assert cache.memoize()(function)() == pentad.Cache(tmp_path).memoize()(function)() == function()


def test_equal_objects_may_differ_later(tmp_path: Path) -> None:
    for model in "ab":
        models: list[str] = []
        function = pentad.Cache(tmp_path).memoize()(returning(models))
        models.append(model)
        assert function() == repr([model])


def test_a_closure_follows_the_values_that_it_captures(tmp_path: Path) -> None:
    """It returned page 1 for all pages, because it compared its dictionary by identity."""
    cache = pentad.Cache(tmp_path)
    query = {"page": 0}
    language = "en"

    def fetch() -> str:
        return f"{language} {query['page']}"

    defined_once = cache.memoize()(fetch)
    for language in "en", "de":
        for query["page"] in 1, 2, 1:
            assert cache.memoize()(fetch)() == defined_once() == f"{language} {query['page']}"
    assert len(cache) == 4


def test_a_closure_that_counts_its_calls_finds_its_results(tmp_path: Path) -> None:
    calls = 0
    arguments = []

    @pentad.Cache(tmp_path).memoize()
    def fibonacci(number: int) -> int:
        nonlocal calls
        calls += 1
        arguments.append(number)
        return number if number < 2 else fibonacci(number - 1) + fibonacci(number - 2)

    assert (fibonacci(20), fibonacci(20), fibonacci(21)) == (6765, 6765, 10946)
    assert calls == len(arguments) == 22
    assert fibonacci.__name__ == "fibonacci"


def test_an_unknown_object_shares_no_results(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    cache = pentad.Cache(tmp_path)
    query = SimpleNamespace()
    for query.page in 1, 2:
        function = cache.memoize()(returning(query))
        assert function() == function() == repr(query)
    assert len(cache) == 2
    assert caplog.text.count("SimpleNamespace") == 1
    assert "name=" not in caplog.text


@pytest.mark.parametrize("module", ["__main__", "main"])
def test_files_of_one_name_share_no_results(tmp_path: Path, module: str) -> None:
    with pentad.Cache(tmp_path) as cache:
        for folder, answer, result in ("a", 1, 1), ("b", 2, 2), ("a", 3, 1):
            file = tmp_path / folder / "main.py"
            file.parent.mkdir(exist_ok=True)
            file.write_text("\n" * answer + MODULE)
            assert runpy.run_path(str(file), {"cache": cache, "answer": answer}, module)["result"] == result


def test_an_installed_function_has_the_key_of_earlier_versions(tmp_path: Path) -> None:
    file = tmp_path / "site-packages" / "library.py"
    file.parent.mkdir()
    file.write_text(MODULE)
    with pentad.Cache(tmp_path) as cache:
        cache["library.load", None] = "old"
        assert runpy.run_path(str(file), {"cache": cache}, "library")["result"] == "old"


def test_a_later_run_reuses_only_its_own_results(tmp_path: Path) -> None:
    program = """
import functools, pentad, sys
cache = pentad.Cache(".")
@cache.memoize()
@functools.lru_cache
def plain(absent=object()):
    print("computed")
    return "NAME"
def outer(model):
    @cache.memoize()
    def inner():
        print("computed")
        return model if model in {"a", "b", "c"} else inner()
    return inner()
print(plain(), outer("NAME"))
"""
    for name, computed in ("a", 2), ("b", 2), ("a", 0):
        line = [sys.executable, "-c", program.replace("NAME", name)]
        output = subprocess.check_output(line, cwd=tmp_path, text=True, timeout=120)
        assert output == "computed\n" * computed + f"{name} {name}\n"


def test_a_result_that_cannot_be_stored_is_returned(tmp_path: Path) -> None:
    result = object()
    with pytest.warns(RuntimeWarning, match="cannot cache"):
        assert pentad.Cache(tmp_path).memoize("f")(lambda: result)() is result


def test_a_damaged_result_is_computed_again(tmp_path: Path) -> None:
    with pentad.Cache(tmp_path, size_limit=8 << 20) as cache:
        function = cache.memoize("f")(lambda: b"result" * 300_000)
        expected = function()
        cache["later"] = bytes(2 << 20)
    for file in tmp_path.rglob("0*"):
        file.write_bytes(file.read_bytes().replace(b"result", b"damage", 1))
    with pytest.warns(RuntimeWarning, match="cannot read"):
        assert function() == expected
    assert function() == expected
    assert "later" in cache


@pytest.mark.parametrize(
    "source",
    [
        "@cache.memoize()\ndef load(columns=['NAME']): return columns[0], run",
        "@cache.memoize()\ndef load(*, columns={'NAME'}): return min(columns), run",
        "@cache.memoize()\n@passing(model='NAME')\ndef load(model): return model, run",
    ],
)
def test_the_containers_in_a_definition_count(tmp_path: Path, source: str) -> None:
    def passing(**keywords: str) -> Callable[[Callable[..., object]], object]:
        return lambda function: wraps(function)(lambda: function(**keywords))

    file = tmp_path / "main.py"
    results = []
    with pentad.Cache(tmp_path) as cache:
        for run, name in enumerate("aba"):
            file.write_text(source.replace("NAME", name) + "\nresult = load()")
            results.append(runpy.run_path(str(file), {"cache": cache, "passing": passing, "run": run})["result"])
    assert results == [("a", 0), ("b", 1), ("a", 0)]


DEFINITIONS = """
import argparse, fractions, functools, hashlib, logging, re, threading
def passing(value):
    return lambda function: functools.wraps(function)(lambda: function(value))
def looped(number):
    items = [number, threading.Lock(), threading.local(), logging.getLogger("app"), other]
    items.append(argparse.Namespace(items=items))
    return items
@cache.memoize()
"""


def runs_that_compute(tmp_path: Path, definition: str) -> list[int]:
    """Runs one file with the numbers 2, 3 and 2. Returns the run that has computed each result."""
    file = tmp_path / "main.py"
    file.write_text(f"{DEFINITIONS}{definition}: return run\nresult = load()")
    results = []
    for run, number in enumerate([2, 3, 2]):
        with pentad.Cache(tmp_path) as cache, pentad.Cache(tmp_path / "other") as other:
            variables = {"cache": cache, "other": other, "number": number, "run": run}
            results.append(runpy.run_path(str(file), variables)["result"])
    return results


@pytest.mark.parametrize("definition", ["def load(value={})", "@passing({})\ndef load(value)"])
@pytest.mark.parametrize(
    "value",
    [
        "fractions.Fraction(number)",
        "re.compile(str(number))",
        "{'rates': [fractions.Fraction(number)]}",
        "functools.partial(pow, number)",
        "looped(number)",
    ],
)
def test_f47_the_objects_in_a_definition_count(tmp_path: Path, definition: str, value: str) -> None:
    """The second run got the result of the first."""
    assert runs_that_compute(tmp_path, definition.format(value)) == [0, 1, 0]


@pytest.mark.parametrize("value", ["hashlib.sha256(bytes(number))", "[*map(fractions.Fraction, range(number, 5000))]"])
def test_f47_an_unreadable_default_shares_no_results(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, value: str
) -> None:
    assert runs_that_compute(tmp_path, f"def load(value={value})") == [0, 1, 2]
    assert "name=" in caplog.text


def test_a_change_inside_an_unknown_object_counts(tmp_path: Path) -> None:
    class Client:
        __slots__ = "cache", "lock", "query"

        def __init__(self) -> None:
            self.cache = pentad.Cache(tmp_path)
            self.lock = threading.Lock()
            self.query = {"session": object(), "options": SimpleNamespace(page=0)}

        def fetch(self) -> object:
            return vars(self.query["options"])["page"]

    client = Client()
    fetch = client.cache.memoize()(client.fetch)
    for vars(client.query["options"])["page"] in range(3):
        assert fetch() == fetch() == client.fetch()
    assert len(client.cache) == 3


def test_a_change_by_another_task_during_a_call_stores_nothing(tmp_path: Path) -> None:
    query = {"page": 1}

    @pentad.Cache(tmp_path).memoize()
    async def fetch() -> int:
        page = query["page"]
        await asyncio.sleep(0)
        return page

    async def turn_page() -> None:
        query["page"] = 2

    async def main() -> list[object]:
        first, _ = await asyncio.gather(fetch(), turn_page())
        return [first, await fetch()]

    assert asyncio.run(main()) == [1, 2]


def test_closures_of_one_code_keep_their_changes_apart(tmp_path: Path) -> None:
    cache = pentad.Cache(tmp_path)

    def make(state: dict[str, int], step: int) -> Callable[[str], int]:
        @cache.memoize()
        def count(_: str) -> int:
            state["n"] += step
            return state["n"]

        return count

    first = make({"n": 0}, 1)
    assert [first("a"), first("a"), first("b"), make({"n": 0}, 1)("b")] == [1, 1, 2, 1]


def test_memoize_takes_methods_and_coroutine_functions(tmp_path: Path) -> None:
    cache = pentad.Cache(tmp_path)
    calls = []

    class Client:
        @cache.memoize(ignore={0})
        async def fetch(self, page: int) -> None:
            calls.append(page)

    for page in 1, 2, 1:
        asyncio.run(Client().fetch(page))
    assert calls == [1, 2]
