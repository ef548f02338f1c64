"""The page of the Python API, from the client's signatures and docstrings.

The source is parsed instead of imported, so the client's dependencies need not be installed.
"""

import ast
import re
from collections.abc import Iterator
from itertools import zip_longest
from pathlib import Path

from markup import code, link_to_heading, table

Function = ast.FunctionDef | ast.AsyncFunctionDef
# The package's classes and functions by dotted names, such as `_keys.get` or `_register.Presence.update`.
Definitions = dict[str, ast.ClassDef | Function]

# A longer signature gets a line for each parameter.
MAX_LINE = 100
# The special methods that say how a class is used.
STATEMENTS = {"__enter__": "`with`", "__aenter__": "`async with`", "__next__": "`for`", "__anext__": "`async for`"}
# The modules whose classes come first. The rest follow by name.
ORDER = ["_blocking", "_view", "_values", "_asyncio"]


def definitions_in(scope: str, body: list[ast.stmt]) -> Definitions:
    found: Definitions = {}
    for node in body:
        if isinstance(node, ast.ClassDef | Function):
            found[f"{scope}.{node.name}"] = node
            found |= definitions_in(f"{scope}.{node.name}", node.body)
    return found


def docstring(node: ast.Module | ast.ClassDef | Function) -> str:
    return re.sub(r"(?<=\S)\n(?=\S)", " ", ast.get_docstring(node) or "")


def type_of(node: ast.expr | None) -> str:
    """An annotation as the caller sees it: without quotes, and without the `Steps` that the client carries out."""
    return re.sub(r"^Steps\[(.*)\]$", r"\1", ast.unparse(node).strip("'")) if node else ""


def decorators(function: Function) -> list[str]:
    return [ast.unparse(it) for it in function.decorator_list]


def parameter(argument: ast.arg, default: ast.expr | None) -> str:
    return f"{argument.arg}: {type_of(argument.annotation)}" + (f" = {ast.unparse(default)}" if default else "")


def signature(head: str, function: Function) -> str:
    arguments = function.args
    positional = arguments.posonlyargs + arguments.args
    defaults = [None] * (len(positional) - len(arguments.defaults)) + arguments.defaults
    parts = list(map(parameter, positional, defaults))
    if "staticmethod" not in decorators(function):
        del parts[0]
    if arguments.vararg or arguments.kwonlyargs:
        parts.append("*" + (parameter(arguments.vararg, None) if arguments.vararg else ""))
    parts += map(parameter, arguments.kwonlyargs, arguments.kw_defaults)
    if arguments.kwarg:
        parts.append("**" + parameter(arguments.kwarg, None))

    result = "" if function.name == "__init__" else f" -> {type_of(function.returns)}"
    text = f"{head}({', '.join(parts)}){result}"
    if len(text) > MAX_LINE:
        text = "\n".join([f"{head}(", *(f"    {part}," for part in parts), f"){result}"])
    return code("python", "".join(f"@{name}\n" for name in decorators(function)) + text)


def attribute_rows(body: list[ast.stmt]) -> Iterator[list[str]]:
    """Properties, fields, and the attributes that `__init__` sets. A string below a field describes it."""
    for node, below in zip_longest(body, body[1:]):
        about = ""
        if isinstance(below, ast.Expr) and isinstance(below.value, ast.Constant):
            about = " ".join(str(below.value.value).split())
        match node:
            case ast.FunctionDef(name="__init__"):
                yield from attribute_rows(node.body)
            case ast.FunctionDef() if "property" in decorators(node):
                yield [f"`{node.name}`", f"`{type_of(node.returns)}`", " ".join(docstring(node).split())]
            case ast.AnnAssign(target=ast.Name(id=name) | ast.Attribute(attr=name)):
                yield [f"`{name}`", f"`{type_of(node.annotation)}`", about]
            case ast.Assign(targets=[ast.Attribute(attr=name)], value=ast.Constant(value=value)):
                yield [f"`{name}`", f"`{type(value).__name__}`", about]


def methods_in(body: list[ast.stmt], definitions: Definitions) -> Iterator[tuple[str, Function]]:
    for node in body:
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef() if "property" not in decorators(node):
                yield node.name, node
            case ast.Assign(targets=[ast.Name(id=name)], value=ast.Call(func=ast.Name(id="_method"), args=arguments)):
                operation = definitions[ast.unparse(arguments[0])]
                assert isinstance(operation, ast.FunctionDef)
                yield name, operation


def members_of(owner: ast.ClassDef, definitions: Definitions) -> tuple[list[ast.stmt], list[str]]:
    """The body of a class with that of its private bases, and the names of its other bases."""
    body = owner.body
    bases = []
    for base in map(ast.unparse, owner.bases):
        if private := definitions.get(base.partition("[")[0]):
            body = private.body + body
        else:
            bases.append(base)
    return body, bases


def differences(owner: ast.ClassDef, blocking: ast.ClassDef, definitions: Definitions) -> list[str]:
    """Describes an asyncio class by what sets it apart from its blocking twin."""
    body, _ = members_of(owner, definitions)
    methods = dict(methods_in(body, definitions))
    twins = dict(methods_in(members_of(blocking, definitions)[0], definitions))
    public = {name: method for name, method in methods.items() if not name.startswith("_")}
    # An operation from another module becomes a coroutine.
    awaited = [name for name, it in public.items() if it not in body or isinstance(it, ast.AsyncFunctionDef)]

    items = [f"Await {', '.join(f'`{name}`' for name in awaited)}."]
    items += [f"Use it in {statement}." for name, statement in STATEMENTS.items() if name in methods]
    for name, method in public.items():
        twin = twins.get(name, method)
        notes = []
        if type_of(method.returns) != type_of(twin.returns):
            notes.append(f"Returns `{type_of(method.returns)}`.")
        known = [argument.arg for argument in twin.args.kwonlyargs]
        for argument, default in zip(method.args.kwonlyargs, method.args.kw_defaults, strict=True):
            if argument.arg not in known:
                notes.append(f"Also takes `{parameter(argument, default)}`.")
        if name not in twins or docstring(method) != docstring(twin):
            notes.append(re.sub(r"^See .*?`\.( |$)", "", docstring(method)))
        if any(notes):
            items.append(f"`{name}`: {' '.join(notes)}".strip())

    lead = f"The differences from {link_to_heading(blocking.name)}:"
    return [f"## `{owner.name}`", docstring(owner), lead, "\n".join(f"- {item}" for item in items)]


def describe(owner: ast.ClassDef, definitions: Definitions) -> list[str]:
    assert docstring(owner), f"{owner.name} needs a docstring"
    body, bases = members_of(owner, definitions)
    blocks = [f"## `{owner.name}`", docstring(owner), *(f"Base class: `{base}`." for base in bases)]

    methods = dict(methods_in(body, definitions))
    if statements := [statement for name, statement in STATEMENTS.items() if name in methods]:
        blocks.append(f"It supports {' and '.join(statements)}.")
    # Users get the instances of all other classes from a method.
    if owner.name.endswith(("Client", "Cluster")):
        blocks.append(signature(owner.name, methods["__init__"]))
    attributes = [row for row in attribute_rows(body) if not row[0].startswith("`_")]
    assert all(meaning for _, _, meaning in attributes), f"each attribute of {owner.name} needs a docstring"
    blocks.append(table(["attribute", "type", "meaning"], attributes))

    for name, method in methods.items():
        if name.startswith("_"):
            continue
        assert docstring(method), f"{owner.name}.{name} needs a docstring"
        blocks += [f"### `{owner.name}.{name}`", signature(f"def {name}", method), docstring(method)]
    return blocks


def page(package: Path) -> list[str]:
    modules = {file.stem: ast.parse(file.read_bytes()) for file in package.glob("*.py")}
    definitions: Definitions = {}
    for name, module in modules.items():
        definitions |= definitions_in(name, module.body)

    exports = {str(it.module): it.names for it in modules["__init__"].body if isinstance(it, ast.ImportFrom)}
    sources = dict.fromkeys(ORDER + sorted(exports))
    exported = [definitions[f"{source}.{alias.name}"] for source in sources for alias in exports[source]]
    classes = [it for it in exported if isinstance(it, ast.ClassDef)]
    assert classes == exported, "the page cannot show an exported function yet"
    errors = [it for it in classes if it.name.endswith("Error")]
    classes = [it for it in classes if it not in errors]

    links = [*(link_to_heading(it.name) for it in classes), "[exceptions](#exceptions)"]
    blocks = [
        "# Python API",
        "[The guide](../guides/clients.md#python) shows how to install and use the package `bellwether`.",
        f"Contents: {', '.join(links)} and {link_to_heading('bellwether.testing')}.",
        "In the signatures, `File` is a path (`str | os.PathLike[str]`), and `Json` is `dict[str, Any]`.",
    ]
    by_name = {it.name: it for it in classes}
    for owner in classes:
        blocking = by_name[owner.name.removeprefix("Async")]
        blocks += describe(owner, definitions) if owner is blocking else differences(owner, blocking, definitions)
    rows = [[f"`{it.name}`", f"`{type_of(it.bases[0])}`", docstring(it)] for it in errors]
    blocks += ["## Exceptions", table(["exception", "base class", "meaning"], rows)]

    testing = modules["testing"]
    fixtures = [it for it in testing.body if isinstance(it, Function) and "pytest.fixture" in decorators(it)]
    blocks += ["## `bellwether.testing`", docstring(testing)]
    blocks.append(table(["fixture", "value"], [[f"`{it.name}`", docstring(it)] for it in fixtures]))
    for node in testing.body:
        if isinstance(node, ast.ClassDef):
            blocks += [re.sub("^#", "##", block) for block in describe(node, definitions)]
    return blocks
