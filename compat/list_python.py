"""Lists the public names and parameters of the package in the given directory, for `cargo xtask compat`.

It reads the sources and the stubs. `cargo xtask python` checks that the stubs match the compiled module.
"""

import ast
import sys
from pathlib import Path


def list_parameters(path: str, parameters: ast.arguments) -> None:
    """Lists the name, the default and the position of each."""
    positional = parameters.posonlyargs + parameters.args
    defaults = [None] * (len(positional) - len(parameters.defaults)) + parameters.defaults + parameters.kw_defaults
    for position, (parameter, default) in enumerate(zip(positional + parameters.kwonlyargs, defaults, strict=True)):
        name = position if parameter in parameters.posonlyargs else parameter.arg
        if name != "self":
            print(f"{path} | {name} |", f"{name}={ast.unparse(default)}" if default else f"requires {name}")
            if parameter in positional:
                print(f"{path} | {name} at {position}")
    for stars, rest in ("*", parameters.vararg), ("**", parameters.kwarg):
        if rest:
            print(f"{path} | {stars}")


def list_body(path: str, body: list[ast.stmt], classes: dict[str, ast.ClassDef]) -> None:
    """Lists the members of a module or a class."""
    for node in body:
        match node:
            case ast.Assign(targets=[ast.Name("__all__")]):
                print(path, *(f"exports {name}" for name in ast.literal_eval(node.value) if is_public(name)), sep=" | ")
            case ast.Assign(targets=[ast.Name(name)]) | ast.AnnAssign(target=ast.Name(name)) if is_public(name):
                print(f"{path} | {name}")
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) if is_public(name):
                print(f"{path} | {name}")
                if "property" not in map(ast.unparse, node.decorator_list):
                    print(f"{path}.{name} |", "def" if isinstance(node, ast.FunctionDef) else "async def")
                    list_parameters(f"{path}.{name}", node.args)
            case ast.ClassDef(name=name) if is_public(name):
                list_class(f"{path}.{name}", node, classes)


def list_class(path: str, node: ast.ClassDef, classes: dict[str, ast.ClassDef]) -> None:
    """Includes inherited members, because a method may move to a base class."""
    list_body(path, node.body, classes)
    for base in (ast.unparse(base).partition("[")[0] for base in node.bases):
        if is_public(base):
            print(f"{path} | is {base}")
        if base in classes:
            list_class(path, classes[base], classes)


def is_public(name: str) -> bool:
    """Special methods count as public."""
    return not name.startswith("_") or (name.endswith("__") and name not in ("__slots__", "__module__"))


for file in Path(sys.argv[1]).glob("*.py*"):
    statements = ast.parse(file.read_text(encoding="utf-8")).body
    module = "pentad" if file.stem == "__init__" else f"pentad.{file.stem}"
    list_body(module, statements, {node.name: node for node in statements if isinstance(node, ast.ClassDef)})
