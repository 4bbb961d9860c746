"""CLI behavior that needs no controller: help, usage errors, contexts and input files."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from io import BytesIO, TextIOWrapper
from pathlib import Path

import pytest
import typer

from fairlead.client.source import read_source
from fairlead_cli import main
from fairlead_cli.commands.access.tokens import parse_duration
from fairlead_cli.connection.port_forward import parse_address
from fairlead_cli.framework.lazy import LazyCommand
from fairlead_cli.framework.prompts import run_prompt
from fairlead_cli.kubeconfigs.kubeconfig_file import (
    Kubeconfig,
    build_kubeconfig,
    get_default_path,
    merge_kubeconfigs,
    read_kubeconfig,
)
from fairlead_cli.local_state import contexts
from fairlead_cli.main import COMMANDS
from fairlead_testing.cli_inventory import collect_inventory
from fairlead_wire.errors import Invalid

HEAVY_MODULES = ("grpc", "google.protobuf", "cryptography", "yaml", "rich", "pydantic", "asyncio")


def list_commands() -> Iterator[tuple[str, ...]]:
    """Yield every visible command and every command group."""
    for name, lazy in COMMANDS.items():
        yield (name,)
        subcommands = getattr(_load_command(name, lazy), "commands", {})
        yield from ((name, verb) for verb, command in subcommands.items() if not command.hidden)


def _load_command(name: str, lazy: LazyCommand) -> object:
    from fairlead_cli.framework.lazy import load_command

    return load_command(name, lazy)


@pytest.fixture(autouse=True)
def _alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.delenv("FAIRLEAD_CONTEXT", raising=False)


@pytest.mark.parametrize("command", [(), *list_commands()], ids=" ".join)
def test_every_help_page_has_examples_and_fits_width(
    command: tuple[str, ...], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.main([*command, "--help"]) == 0
    help_text = capsys.readouterr().out
    is_group = not command or "\nCommands:\n" in help_text
    first_example = next(iter(help_text.partition("Examples:\n")[2].splitlines()), "")
    assert is_group or {"fairlead", *command[-1:]} <= set(first_example.split())
    assert max(map(len, help_text.splitlines())) <= 120


JSON_COMMANDS = {
    name: syntax
    for name, syntax in collect_inventory().items()
    if name.startswith("fairlead ") and not name.startswith("fairlead docker") and "--output json" in syntax.takes
}


@pytest.mark.parametrize("command", JSON_COMMANDS)
def test_commands_with_output_option_offer_yaml(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert "--output yaml" in JSON_COMMANDS[command].takes
    assert main.main([*command.split()[1:], "--help"]) == 0
    assert "yaml" in capsys.readouterr().out.partition("--output")[2]


def test_help_loads_nothing_heavy() -> None:
    script = (
        "import sys; from fairlead_cli.main import main; assert main(['--help']) == 0; "
        f"print([name for name in {HEAVY_MODULES!r} if name in sys.modules], file=sys.stderr)"
    )
    result = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=60, check=True)
    assert result.stderr == "[]\n"


def test_missing_command_prints_help(capsys: pytest.CaptureFixture[str]) -> None:
    for arguments in ([], ["cluster"]):
        assert main.main(arguments) == 0
        output = capsys.readouterr().out
        assert "\n  plan " in output
        assert main.main([*arguments, "--help"]) == 0
        assert output == capsys.readouterr().out


@pytest.mark.parametrize(
    ("arguments", "message", "command"),
    [
        (["statu"], "No such command 'statu'. Did you mean 'status'?", "fairlead"),
        (["cluster", "delte"], "No such command 'delte'.", "fairlead cluster"),
        (["node", "sho"], "No such command 'sho'. Did you mean 'show'?", "fairlead node"),
        (["node", "token", "creat"], "No such command 'creat'. Did you mean 'create'?", "fairlead node token"),
        (["cluster", "events", "-o"], "Option '-o' requires an argument.", "fairlead cluster events"),
        (["apply", "-f"], "Option '-f' requires an argument.", "fairlead apply"),
        (["node", "ls", "-o"], "Option '-o' requires an argument.", "fairlead node ls"),
        (["--nope"], "No such option: --nope", "fairlead"),
        (["node", "show"], "Missing argument 'NODE'.", "fairlead node show"),
    ],
)
def test_usage_error_uses_standard_error_format(
    arguments: list[str], message: str, command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.main(arguments) == 1
    error, next_step = capsys.readouterr().err.splitlines()
    assert error == f"Error: {message}"
    assert next_step.startswith("  → ")
    assert f"`{command} --help`" in next_step


def test_unknown_output_format_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(["status", "-o", "xml"]) == 1
    assert "'xml' is not one of 'table', 'json', 'yaml'" in capsys.readouterr().err


def test_version_flag_prints_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(["--version"]) == 0
    assert capsys.readouterr().out.startswith("fairlead 0.")


def test_internal_error_prints_short_message(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise ZeroDivisionError("division by zero")

    monkeypatch.setattr(typer.main, "get_command", lambda _: type("Command", (), {"main": staticmethod(fail)}))
    assert main.main(["status"]) == 1
    error, next_step = capsys.readouterr().err.splitlines()
    assert error.startswith("Error: ")
    assert "ZeroDivisionError: division by zero" in error
    assert "FAIRLEAD_DEBUG=1" in next_step


def test_context_commands_list_show_and_select(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(["context", "ls"]) == 0
    assert "`fairlead lab up`" in capsys.readouterr().out
    for name in ("lab", "prod"):
        contexts.save(contexts.Context(name, f"{name}:7071", "f", "a", "c", "SECRET"))
    (contexts.config_directory() / "contexts" / "broken.json").write_text("{")
    assert main.main(["context", "use", "prod"]) == 0
    assert main.main(["context", "ls"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert "prod" in lines[0]
    assert [line.split()[:2] for line in lines[2:]] == [["broken", "-"], ["lab", "lab:7071"], ["*", "prod"]]
    assert main.main(["context", "show", "lab"]) == 0
    assert "SECRET" not in capsys.readouterr().out
    assert main.main(["context", "use", "none"]) == 1


def test_a_spec_is_sent_with_the_zone_files_beside_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "zones").mkdir()
    (tmp_path / "zones" / "a.zone").write_text("a zone")
    text = "spec: {dns: {zones: {a.internal: zones/a.zone, b.internal: missing.zone, c: 7}}}"
    (tmp_path / "cluster.yaml").write_text(text)
    monkeypatch.chdir("/")
    source = read_source(str(tmp_path / "cluster.yaml"))
    assert (source.spec_yaml, dict(source.files)) == (text, {"zones/a.zone": "a zone"})


@pytest.mark.parametrize(
    "text", ["", "[]", "spec: 7", "spec: {dns: []}", "a: [", "&a [*a]", "\x01", "!!python/object:x {}"]
)
def test_invalid_spec_is_sent_unchanged(tmp_path: Path, text: str) -> None:
    path = tmp_path / "cluster.yaml"
    path.write_text(text)
    assert read_source(str(path)).spec_yaml == text


@pytest.mark.parametrize("content", [None, b"\xff\xfe\xff"])
def test_unreadable_spec_file_is_rejected(tmp_path: Path, content: bytes | None) -> None:
    path = tmp_path / "cluster.yaml"
    if content is not None:
        path.write_bytes(content)
    with pytest.raises(Invalid, match=str(path)):
        read_source(str(path))
    with pytest.raises(Invalid):
        read_source(str(tmp_path))


def test_durations_are_parsed() -> None:
    assert [parse_duration(text) for text in ("90", "10s", "30m", "5min", "1h", "2d")] == [
        90,
        10,
        1800,
        300,
        3600,
        172_800,
    ]
    for text in ("", "h", "-1h", "1w", "1.5h", "0", "99999999999d"):
        with pytest.raises(Invalid):
            parse_duration(text)


def test_tunnel_listen_address_is_parsed() -> None:
    assert parse_address("127.0.0.1:6443") == ("127.0.0.1", 6443)
    assert parse_address(":0") == ("127.0.0.1", 0)
    assert parse_address("[::1]:80") == ("::1", 80)
    for text in ("6443", "host:", "host:x", "host:70000", ""):
        with pytest.raises(Invalid):
            parse_address(text)


def make_kubeconfig(cluster: str, server: str = "https://a:6443") -> Kubeconfig:
    return build_kubeconfig(cluster, server, b"ca", b"cert", b"key")


def test_kubeconfig_merge_replaces_only_own_entries() -> None:
    existing = {"apiVersion": "v1", "clusters": None, "contexts": [{"name": "mine"}], "preferences": {"colors": True}}
    once = merge_kubeconfigs(existing, make_kubeconfig("lab"))
    twice = merge_kubeconfigs(once, make_kubeconfig("lab", "https://b:6443"))
    assert [entry["name"] for entry in twice["contexts"]] == ["mine", "fairlead-lab"]
    assert [entry["cluster"]["server"] for entry in twice["clusters"]] == ["https://b:6443"]
    assert (twice["current-context"], twice["preferences"]) == ("fairlead-lab", {"colors": True})
    assert merge_kubeconfigs({}, make_kubeconfig("lab")) == make_kubeconfig("lab")


def test_kubeconfig_has_one_context_per_current_control_plane_node() -> None:
    def make_with_control_planes(*nodes: str) -> Kubeconfig:
        return build_kubeconfig(
            "lab", "https://b:6443", b"ca", b"cert", b"key", {node: f"https://{node}:6443" for node in nodes}
        )

    twice = merge_kubeconfigs(
        merge_kubeconfigs(make_kubeconfig("lab-2"), make_with_control_planes("a", "b")),
        make_with_control_planes("b", "c"),
    )
    names = ["fairlead-lab-2", "fairlead-lab", "fairlead-lab@b", "fairlead-lab@c"]
    assert [entry["name"] for entry in twice["contexts"]] == [entry["name"] for entry in twice["clusters"]] == names
    assert twice["contexts"][-1]["context"] == {"cluster": "fairlead-lab@c", "user": "fairlead-lab"}
    assert twice["clusters"][-1]["cluster"]["server"] == "https://c:6443"
    assert twice["current-context"] == "fairlead-lab"


def test_kubeconfig_path_follows_environment() -> None:
    assert get_default_path({"KUBECONFIG": "/a:/b"}) == Path("/a")
    assert get_default_path({}) == Path.home() / ".kube" / "config"


@pytest.mark.parametrize(
    "content", ["clusters: 5", "users: [x]", "contexts: {a: b}", "- a", "x: 2024-13-40", "- " * 2000, "\x00"]
)
def test_invalid_kubeconfig_is_rejected(tmp_path: Path, content: str) -> None:
    path = tmp_path / "config"
    path.write_text(content)
    with pytest.raises(Invalid, match="not a valid kubeconfig"):
        read_kubeconfig(path)


@pytest.mark.parametrize("content", ["", "# nothing yet\n", "clusters:\n"])
def test_empty_kubeconfig_is_accepted(tmp_path: Path, content: str) -> None:
    (tmp_path / "config").write_text(content)
    assert (
        merge_kubeconfigs(read_kubeconfig(tmp_path / "config"), make_kubeconfig("lab"))["contexts"]
        == make_kubeconfig("lab")["contexts"]
    )


@pytest.mark.parametrize("content", [b"\x7fELF\x02\x80\xff", b"\xff"])
def test_non_utf8_spec_is_rejected(tmp_path: Path, content: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "spec").write_bytes(content)
    with pytest.raises(Invalid, match=r"Line 1 of .*/spec .*UTF-8"):
        read_source(str(tmp_path / "spec"))
    monkeypatch.setattr("sys.stdin", TextIOWrapper(BytesIO(content)))
    with pytest.raises(Invalid, match=r"Line 1 of (standard input|stdin) .*UTF-8"):
        read_source("-")


@pytest.mark.parametrize("content", ["a: 2024-13-40\n", "- " * 3000, "a: [\n"])
def test_unparsable_spec_is_left_to_controller(tmp_path: Path, content: str) -> None:
    (tmp_path / "spec").write_text(content)
    assert read_source(str(tmp_path / "spec")).spec_yaml == content


@pytest.mark.parametrize(
    "words",
    [
        ("docker", "ps", "-n", "99999999999"),
        ("docker", "stop", "-t", "9999999999", "x"),
        ("docker", "restart", "-t=9999999999", "x"),
    ],
)
def test_out_of_range_number_is_usage_error(words: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(words) == 1
    assert "or equal to" in capsys.readouterr().err


def test_ctrl_c_at_prompt_is_not_an_answer() -> None:
    def abort_prompt(cause: type[BaseException]) -> str:
        try:
            raise cause
        except BaseException:
            raise typer.Abort from None

    assert run_prompt(lambda: "yes", "") == "yes"
    assert run_prompt(lambda: abort_prompt(EOFError), "default") == "default"
    with pytest.raises(KeyboardInterrupt):
        run_prompt(lambda: abort_prompt(KeyboardInterrupt), "default")
