"""Dockerfile builds: progress of the classic builder, and build contexts with the files that COPY needs."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead_cli.builder import debian_base, docker_build


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("Step 2/5 : RUN apt-get update  && x", (2, 5, "RUN apt-get update && x")),
        ("Step 1/1 : FROM scratch", (1, 1, "FROM scratch")),
        (" ---> 9cebd83e42cc", None),
        ("Successfully built 9cebd83e42cc", None),
    ],
)
def test_build_step_lines_are_parsed(line: str, expected: tuple[int, int, str] | None) -> None:
    assert docker_build.parse_step_line(line) == expected


def test_a_context_has_programs_files_and_python_but_no_recipe(tmp_path: Path) -> None:
    recipe, python = tmp_path / "recipe", tmp_path / "site"
    for path in (recipe / "Dockerfile", recipe / "recipe.toml", python / "package" / "x.py", tmp_path / "kubelet"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    context = tmp_path / "context"
    docker_build.stage_context(recipe, {"kubelet": tmp_path / "kubelet"}, {"python": python}, context)
    staged = {str(path.relative_to(context)) for path in context.rglob("*") if path.is_file()}
    assert staged == {"Dockerfile", "bin/kubelet", "python/package/x.py"}


def test_debian_comes_from_its_own_mirrors_unless_another_is_named() -> None:
    default_command = debian_base.build_mmdebstrap_command("trixie", Path("/o.tar"), "", "amd64")
    assert default_command[-2:] == ["trixie", "/o.tar"]
    assert debian_base.build_mmdebstrap_command("trixie", Path("/o.tar"), "http://m/debian", "amd64") == [
        *default_command,
        "http://m/debian",
    ]
