"""`memoize` used to return the results of other functions, and to fail together with its cache."""

import runpy
import subprocess
import sys
from collections.abc import Callable
from functools import wraps
from pathlib import Path

import pytest

import pentad

MODULE = "@cache.memoize()\ndef load(): return answer\nresult = load()"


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


def test_equal_objects_may_differ_later(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    for model in "ab":
        models: list[str] = []
        function = pentad.Cache(tmp_path).memoize()(returning(models))
        models.append(model)
        assert function() == repr([model])
    assert "pass name=" in caplog.text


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
