"""Reject vague names and non-standard vocabulary in identifiers, docstrings and comments.

CONTRIBUTING.md explains the rules. Text in backticks or double quotes is ignored, because it quotes an identifier or a
message. Usage: `python deploy/check_naming.py [FILE...]`. Without arguments, the whole repository is checked.
"""

from __future__ import annotations

import ast
import io
import re
import sys
import tokenize
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SOURCE_DIRECTORIES = ("agent", "cli", "controller", "deploy", "proto", "tests/benchmarks", "tests/fairlead_testing")

VAGUE_NAMES = frozenset({"asked", "found", "given", "heard", "held", "kept", "known", "made", "said", "told"})
REPLACEMENTS = {
    "anew": "again, recreate",
    "cure": "remedy, fix",
    "cured": "fixed",
    "cures": "remedies, fixes",
    "door": "authorizer, entry point",
    "fence": "NetworkPolicy, isolation",
    "fences": "NetworkPolicies",
    "ill": "unhealthy",
    "nobody": "no user, no node",
    "people": "users",
    "person": "user",
    "room": "package, free space",
    "rooms": "packages",
    "somebody": "a user, a caller",
    "told": "reported, sent",
    "whoever": "the caller, any user",
    "wish": "request",
}
BANNED_PHRASES = {
    "by itself": "automatically, alone",
    "carried out": "applied, executed",
    "carries out": "applies, executes",
    "for good": "permanently",
    "goes on": "continues",
    "way back": "rollback",
}

# The fields of these classes are protobuf names, JSON keys, database columns or hash input.
RELEASED_FIELDS = (
    "cli/fairlead_cli/lab/status.py",
    "controller/fairlead_controller/model/",
    "controller/fairlead_controller/store/tables.py",
    "proto/fairlead_wire/protocol/",
)
# Programs import this package, so its public names cannot change.
RELEASED_PACKAGE = "proto/fairlead/"

Finding = tuple[int, str]
_QUOTED = re.compile(r'`[^`]*`|"[^"\n]*"')
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
_BANNED = re.compile(rf"\b({'|'.join([*REPLACEMENTS, *BANNED_PHRASES])})\b", re.IGNORECASE)
_Function = ast.FunctionDef | ast.AsyncFunctionDef


def check_source(path: str, source: str) -> list[Finding]:
    """Return the violations in one file. `path` is relative to the repository root."""
    nodes = list(ast.walk(ast.parse(source)))
    is_source = path.startswith(SOURCE_DIRECTORIES)
    names = _list_defined_names(path, nodes) if is_source else _list_test_names(nodes)
    findings = [(line, problem) for line, name in names for problem in _check_name(name)]
    if is_source:
        findings += [(line, problem) for line, text in _list_prose(nodes, source) for problem in _check_prose(text)]
    return sorted(set(findings))


def _check_name(name: str) -> Iterator[str]:
    if name.strip("_").lower() in VAGUE_NAMES:
        yield f"`{name}` is vague: name it for its content"
        return
    for word in map(str.lower, _WORD.findall(name)):
        if word in REPLACEMENTS:
            yield f"`{name}`: replace '{word}' ({REPLACEMENTS[word]})"


def _check_prose(text: str) -> Iterator[str]:
    for word in map(str.lower, _BANNED.findall(" ".join(_QUOTED.sub("", text).split()))):
        yield f"replace '{word}' ({(REPLACEMENTS | BANNED_PHRASES)[word]})"


def _list_defined_names(path: str, nodes: list[ast.AST]) -> Iterator[tuple[int, str]]:
    released = _find_released_definitions(path, nodes)
    for node in nodes:
        if node in released:
            continue
        if isinstance(node, _Function | ast.ClassDef):
            yield node.lineno, node.name
        elif isinstance(node, ast.arg):
            yield node.lineno, node.arg
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            yield node.lineno, node.id
        elif isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and node.attr.startswith("_"):
            yield node.lineno, node.attr


def _find_released_definitions(path: str, nodes: list[ast.AST]) -> set[ast.AST]:
    """Return the definitions whose names are part of a released interface."""
    released: set[ast.AST] = set()
    for node in nodes:
        if isinstance(node, ast.ClassDef):
            is_enum = any("Enum" in ast.unparse(base) for base in node.bases)
            if is_enum or path.startswith((*RELEASED_FIELDS, RELEASED_PACKAGE)):
                released.update(target for statement in node.body for target in _list_targets(statement))
            if any(ast.unparse(base).endswith("Servicer") for base in node.bases):
                released.update(method for method in node.body if isinstance(method, _Function))
        if isinstance(node, _Function) and _is_command(node):
            released.update(ast.walk(node.args))
        if path.startswith(RELEASED_PACKAGE):
            if isinstance(node, _Function | ast.ClassDef) and not node.name.startswith("_"):
                released.add(node)
            if isinstance(node, _Function) and (not node.name.startswith("_") or node.name == "__init__"):
                released.update(ast.walk(node.args))
    return released


def _list_targets(statement: ast.stmt) -> list[ast.expr]:
    if isinstance(statement, ast.AnnAssign):
        return [statement.target]
    return statement.targets if isinstance(statement, ast.Assign) else []


def _is_command(function: _Function) -> bool:
    """Return whether typer derives options and help text from this function."""
    decorators = " ".join(map(ast.unparse, function.decorator_list))
    arguments = (*function.args.args, *function.args.kwonlyargs)
    has_context = any(getattr(argument.annotation, "attr", "") == "Context" for argument in arguments)
    signature = ast.unparse(function.args) if has_context else ""
    has_options = "typer.Context" in signature and re.search(r"Option\b|Argument\b", signature)
    return bool(has_options or re.search(r"\.(command|callback)\(", decorators))


def _list_test_names(nodes: list[ast.AST]) -> Iterator[tuple[int, str]]:
    for node in nodes:
        if isinstance(node, _Function) and node.name.startswith("test_"):
            yield node.lineno, node.name


def _list_prose(nodes: list[ast.AST], source: str) -> Iterator[tuple[int, str]]:
    help_texts = {node.body[0] for node in nodes if isinstance(node, _Function) and _is_command(node)}
    for node in nodes:
        if isinstance(node, ast.Expr) and node not in help_texts and isinstance(node.value, ast.Constant):
            yield node.lineno, str(node.value.value)
    if not any(_BANNED.search(" ".join(text.split())) for text in re.findall("#.*", source)):
        return  # tokenizing is slow
    for token in tokenize.generate_tokens(io.StringIO(source).readline):
        if token.type == tokenize.COMMENT:
            yield token.start[0], token.string


def list_python_files() -> list[Path]:
    """Return all hand-written Python files of the repository."""
    directories = {directory.partition("/")[0] for directory in SOURCE_DIRECTORIES}
    generated = ROOT / RELEASED_PACKAGE / "client/services.py"
    files = (path for directory in directories for path in (ROOT / directory).rglob("*.py"))
    return sorted(path for path in files if "_pb2" not in path.name and path != generated)


def main(arguments: list[str]) -> int:
    """Print all violations and return the exit code."""
    files = [Path(argument).resolve() for argument in arguments] or list_python_files()
    problems: list[str] = []
    for file in files:
        path = file.relative_to(ROOT).as_posix()
        problems += [f"{path}:{line}: {problem}" for line, problem in check_source(path, file.read_text("utf-8"))]
    if problems:
        print(*problems, "See the naming rules in CONTRIBUTING.md.", sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
