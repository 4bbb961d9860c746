"""Fails if a function's cyclomatic complexity exceeds the limit, unless it is a recorded exception.

Radon counts branches, loops, boolean operators and comprehensions. A function's figure includes its nested functions.
An exception must match its function's figure, so a function that has become simpler cannot grow again.
"""

from __future__ import annotations

import argparse
import sys
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from radon.visitors import Class, ComplexityVisitor, Function

MAX_COMPLEXITY = 15
ROOT = Path(__file__).resolve().parent.parent
SOURCE_DIRECTORIES = ("proto", "controller", "agent", "cli", "deploy", "docs")
EXCEPTIONS = Path("deploy/complexity_exceptions.toml")


def main() -> int:
    """Check the source, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--list", action="store_true", help="print every function above the limit, and exit")
    options = parser.parse_args()
    measured = measure_tree(ROOT)
    if options.list:
        for name, complexity in sorted(measured.items()):
            print(f'"{name}" = {complexity}')
        return 0
    problems = list(list_problems(measured, tomllib.loads((ROOT / EXCEPTIONS).read_text(encoding="utf-8"))))
    for problem in problems:
        print(problem)
    return 1 if problems else 0


def measure_tree(root: Path) -> dict[str, int]:
    """Return the complexity of the functions above the limit, by names in the form PATH::FUNCTION."""
    paths = (path for directory in SOURCE_DIRECTORIES for path in (root / directory).rglob("*.py"))
    return {
        f"{path.relative_to(root).as_posix()}::{name}": complexity
        for path in paths
        if "_pb2" not in path.name
        for name, complexity in measure_source(path.read_text(encoding="utf-8"))
        if complexity > MAX_COMPLEXITY
    }


def measure_source(source: str) -> Iterator[tuple[str, int]]:
    """Yield the name and the complexity of each function and method in a module."""
    visitor = ComplexityVisitor.from_code(source, no_assert=True)
    for function in (*visitor.functions, *_list_methods(visitor.classes)):
        yield function.fullname, _add_nested_functions(function)


def _list_methods(classes: Iterable[Class]) -> Iterator[Function]:
    for item in classes:
        yield from item.methods
        yield from _list_methods(item.inner_classes)


def _add_nested_functions(function: Function) -> int:
    return function.complexity + sum(_add_nested_functions(nested) - 1 for nested in function.closures)


def list_problems(measured: Mapping[str, int], exceptions: Mapping[str, int]) -> Iterator[str]:
    """Yield a message for each function that is too complex, and for each exception that is outdated."""
    for name, complexity in sorted(measured.items()):
        limit = exceptions.get(name, MAX_COMPLEXITY)
        if complexity > limit:
            yield f"{name} has a complexity of {complexity}, above its limit of {limit}. Split it, or use a table."
        elif complexity < limit:
            yield f"{name} has become simpler. Lower its figure in {EXCEPTIONS} to {complexity}."
    for name in sorted(exceptions.keys() - measured.keys()):
        yield f"{name} is within the limit, or has moved. Remove it from {EXCEPTIONS}, or correct its name."


if __name__ == "__main__":
    sys.exit(main())
