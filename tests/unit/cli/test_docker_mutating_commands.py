"""Client-side logic of the mutating `fairlead docker` commands: flags, ignore patterns, detach keys and progress."""

from __future__ import annotations

import io
import json
import tarfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fairlead_cli import main
from fairlead_cli.docker.attach_stream import DetachKeyScanner
from fairlead_cli.docker.command import TAKES_VALUE, split_arguments
from fairlead_cli.docker.container_spec import (
    add_default_tag,
    build_environment,
    get_failure_exit_code,
    normalize_capabilities,
    parse_labels,
    parse_memory_size,
)
from fairlead_cli.docker.files.build_context import BuildContext, rechunk_bytes, stream_context_archive
from fairlead_cli.docker.files.build_source import load_build_source
from fairlead_cli.docker.files.dockerfile import find_buildkit_features
from fairlead_cli.docker.files.dockerignore import compile_patterns, is_excluded, match_path, read_patterns
from fairlead_cli.docker.formatting.progress import MessageDecoder, ProgressDisplay, format_progress_bar
from fairlead_cli.docker.host_options import parse_extra_hosts
from fairlead_wire.errors import FairleadError, Invalid, Refused
from fairlead_wire.images.references import normalize_reference

FLAGS = {"-i": "", "-t": "", "--rm": "", "-H": "--no-human", "--human": "--no-human"}
OPTIONS = {**FLAGS, **dict.fromkeys(("-e", "--env", "-p", "--name"), TAKES_VALUE)}


@pytest.mark.parametrize(
    ("words", "own", "rest"),
    [
        ("-it img sh -e x", "-it", "img sh -e x"),
        ("-ite A=1 img", "-ite A=1", "img"),
        ("-iteA=1 img", "-iteA=1", "img"),
        ("-e=A=1 -p=80:80 img --rm", "-e A=1 -p 80:80", "img --rm"),
        ("--env A=1 --name=x img --name y", "--env A=1 --name=x", "img --name y"),
        ("--rm -- img -- -e", "--rm", "img -- -e"),
        ("--rm", "--rm", ""),
        ("--name", "--name", ""),
        ("- x", "", "- x"),
    ],
)
def test_arguments_after_image_belong_to_command(words: str, own: str, rest: str) -> None:
    assert split_arguments(words.split(), OPTIONS, passthrough=True) == (own.split(), rest.split())


@pytest.mark.parametrize(
    ("line", "code"), [("ps --filter", 1), ("build . -t", 1), ("rm shop --node", 1), ("run -e", 125)]
)
def test_option_without_value_is_reported(line: str, code: int, capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(["docker", *line.split()]) == code
    assert f"Option '{line.split()[-1]}' requires an argument." in capsys.readouterr().err


@given(command=st.lists(st.text()), own=st.lists(st.sampled_from(["-i", "--rm", "-ti", "-eA=--", "--name=x"])))
def test_command_arguments_are_passed_unchanged(own: list[str], command: list[str]) -> None:
    assert split_arguments([*own, "img", *command], OPTIONS, passthrough=True) == (own, ["img", *command])


@pytest.mark.parametrize(
    ("words", "own", "rest"),
    [
        ("a -p=3 b", "a -p 3 b", ""),
        ("-ip=3 --rm=TRUE -t=false", "-ip 3 --rm", ""),
        ("-H=false --human=true", "--no-human --human", ""),
        ("-p -1 --env -i=0 b -- --rm=false", "-p -1 --env -i=0 b", "--rm=false"),
        ("--rm=perhaps --name=x=y -x=1", "--rm=perhaps --name=x=y -x=1", ""),
    ],
)
def test_options_are_split_like_docker_client(words: str, own: str, rest: str) -> None:
    assert split_arguments(words.split(), OPTIONS) == (own.split(), rest.split())


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("", 0),
        ("0", 0),
        ("512m", 2**29),
        ("1.5g", 3 * 2**29),
        ("64MiB", 2**26),
        ("1 kb", 1024),
        ("2T", 2**41),
        ("7b", 7),
    ],
)
def test_memory_sizes_are_parsed(text: str, count: int) -> None:
    assert parse_memory_size(text) == count


@pytest.mark.parametrize("text", ["3x", "-1m", "m", "1,5g", "1mm"])
def test_invalid_memory_size_is_rejected(text: str) -> None:
    with pytest.raises(Invalid):
        parse_memory_size(text)


def test_environment_is_built_from_flags_and_files() -> None:
    files = {"env": "# why\n\nA=1\n  B=2 # no comment\nHERE\nNOT_HERE\nC=\n"}
    assert build_environment(["A=3", "HERE", "D==="], files, {"HERE": "yes"}) == [
        "A=1",
        "B=2 # no comment",
        "HERE=yes",
        "C=",
        "A=3",
        "HERE=yes",
        "D===",
    ]
    with pytest.raises(Invalid) as caught:
        build_environment(["=x"], {"env": "A=1\nMY NAME=2\n=3\n"}, {})
    assert [problem.where for problem in caught.value.problems] == ["env:2", "env:3", "--env"]


def test_env_file_lines_are_split_like_docker() -> None:
    """A form feed, a next-line character (U+0085) or a line separator (U+2028) is part of a value."""
    assert build_environment([], {"env": "A=1\f2\x853\u20284\nB=5"}, {}) == ["A=1\f2\x853\u20284", "B=5"]


def test_extra_hosts_are_normalized_and_validated() -> None:
    valid = ["a:192.0.2.1", "a=192.0.2.1", "a=[192.0.2.1]", "b=2001:db8::5", "b:2001:db8::5", "b:[2001:db8::5]"]
    assert parse_extra_hosts([*valid, "c=host-gateway"]) == ["a:192.0.2.1"] * 3 + ["b:2001:db8::5"] * 3 + [
        "c:host-gateway"
    ]
    invalid = ["a", "=192.0.2.1", "a:b=192.0.2.1", "a=b", "a=", "a=[::1"]
    with pytest.raises(Invalid) as caught:
        parse_extra_hosts([*invalid, *valid])
    assert [problem.what.partition("': ")[0] for problem in caught.value.problems] == [f"'{entry}" for entry in invalid]


def test_labels_are_parsed() -> None:
    assert parse_labels(["a=b=c", "alone"]) == {"a": "b=c", "alone": ""}
    with pytest.raises(Invalid):
        parse_labels(["=x"])


def test_capabilities_are_normalized() -> None:
    assert normalize_capabilities(["sys_time", "CAP_NET_ADMIN", "NET_ADMIN"]) == ["CAP_NET_ADMIN", "CAP_SYS_TIME"]
    assert normalize_capabilities(["net_raw", "all"]) == ["ALL"]


@pytest.mark.parametrize(
    ("name", "full", "canonical"),
    [
        ("nginx", "nginx:latest", "docker.io/library/nginx:latest"),
        ("me/x:1", "me/x:1", "docker.io/me/x:1"),
        ("localhost/x", "localhost/x:latest", "localhost/x:latest"),
        ("reg.example:5000/x", "reg.example:5000/x:latest", "reg.example:5000/x:latest"),
        ("x@sha256:ab", "x@sha256:ab", "docker.io/library/x@sha256:ab"),
    ],
)
def test_image_names_get_default_tag_and_registry(name: str, full: str, canonical: str) -> None:
    assert (add_default_tag(name), normalize_reference(add_default_tag(name))) == (full, canonical)


def test_start_failures_map_to_docker_exit_codes() -> None:
    messages = (
        'exec: "x": executable file not found',
        "stat /x: no such file or directory",
        "permission denied",
        "else",
    )
    assert [get_failure_exit_code(FairleadError(message)) for message in messages] == [127, 127, 126, 125]


@given(keys=st.lists(st.binary(max_size=4) | st.sampled_from([b"\x10", b"\x11", b"\x10\x11"])))
def test_input_is_forwarded_until_detach_keys(keys: list[bytes]) -> None:
    scanner, sent, detached = DetachKeyScanner(), b"", False
    for typed in keys:
        forwarded, detached = scanner.feed(typed)
        sent += forwarded
        if detached:
            break
    all_input = b"".join(keys)
    if detached:
        assert b"\x10\x11" in all_input
        assert sent == all_input.partition(b"\x10\x11")[0]
    else:
        assert b"\x10\x11" not in all_input
        assert sent in (all_input, all_input.removesuffix(b"\x10"))


@given(
    names=st.lists(st.sampled_from("abc"), min_size=1, max_size=4),
    lines=st.lists(st.text(alphabet="abc*?/!", max_size=6), max_size=5),
)
def test_excluded_directory_excludes_contents_unless_negated(names: list[str], lines: list[str]) -> None:
    try:
        patterns = compile_patterns(read_patterns("\n".join(lines)))
    except Invalid:
        return
    path = "/".join(names)
    excluded, matched = match_path(patterns, path) if len(names) == 1 else (is_excluded(patterns, path), None)
    child_excluded = is_excluded(patterns, f"{path}/x")
    if excluded and not any(pattern.exception for pattern in patterns):
        assert child_excluded
    assert matched is None or len(matched) == len(patterns)


@given(pieces=st.lists(st.binary(max_size=50)), size=st.integers(1, 40))
def test_splitting_into_blocks_preserves_bytes(pieces: list[bytes], size: int) -> None:
    blocks = list(rechunk_bytes(pieces, size))
    assert b"".join(blocks) == b"".join(pieces)
    assert all(len(block) == size for block in blocks[:-1])
    assert all(blocks)


def test_links_out_of_the_context_are_not_followed(tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_text("secret")
    root = tmp_path / "context"
    root.mkdir()
    (root / "Dockerfile").write_text("FROM scratch\n")
    (root / "file").symlink_to(secret)
    (root / "folder").symlink_to(tmp_path)
    context_bytes = b"".join(stream_context_archive(BuildContext(root)))
    assert b"secret\n" not in context_bytes
    with tarfile.open(fileobj=io.BytesIO(context_bytes)) as members:
        assert [member.name for member in members if member.issym()] == ["file", "folder"]


def read_sent_files(root: Path, dockerfile: str = "") -> dict[str, bytes]:
    """Return the regular files of the build context that is sent for `root`."""
    with tarfile.open(
        fileobj=io.BytesIO(b"".join(load_build_source(str(root), dockerfile, io.BytesIO()).blocks()))
    ) as members:
        return {member.name: members.extractfile(member).read() for member in members if member.isreg()}  # type: ignore[union-attr]


@pytest.mark.parametrize("also", ["", "kept\n"])
def test_dockerfile_specific_ignore_file_takes_precedence(tmp_path: Path, also: str) -> None:
    """The file replaces the directory's `.dockerignore`, for this Dockerfile only."""
    root = tmp_path / "context"
    (root / "docker").mkdir(parents=True)
    for name in (".env", "kept", "Dockerfile", "docker/Other"):
        (root / name).write_text("FROM scratch\n")
    (root / "Dockerfile.dockerignore").write_text(".env\n**/*.dockerignore\n")
    (root / "docker" / "Other.dockerignore").write_text("*\n!kept\n")
    if also:
        (root / ".dockerignore").write_text(also)
    assert read_sent_files(root).keys() == {"Dockerfile", ".dockerignore", "docker/Other", "kept"}
    files = read_sent_files(root, f"{root}/docker/Other")
    assert files.keys() == {"docker/Other", ".dockerignore", "kept"}
    assert files[".dockerignore"].startswith(b"*\n!kept\n"), "the builder uses this file to hide files from COPY"
    (tmp_path / "Elsewhere").write_text("FROM scratch\n")
    (tmp_path / "Elsewhere.dockerignore").write_text("**/*o*\n.env")
    files = read_sent_files(root, f"{tmp_path}/Elsewhere")
    assert len(files) == 3
    assert "kept" in files


def test_wildcard_negation_descends_into_directories(tmp_path: Path) -> None:
    for name in ("docker/a/Dockerfile", "docker/a/big", "docker/b/Dockerfile", "other/Dockerfile"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("FROM scratch\n")
    (tmp_path / ".dockerignore").write_text("*\n!docker/*/Dockerfile\n")
    names = read_sent_files(tmp_path, f"{tmp_path}/docker/a/Dockerfile").keys()
    assert names == {".dockerignore", "docker/a/Dockerfile", "docker/b/Dockerfile"}


def test_non_utf8_file_name_is_sent(tmp_path: Path) -> None:
    (tmp_path / "Dockerfile").write_text("FROM scratch\n")
    (tmp_path / "\udcff\udcfe").write_text("x")
    with tarfile.open(fileobj=io.BytesIO(b"".join(stream_context_archive(BuildContext(tmp_path))))) as members:
        assert "\udcff\udcfe" in members.getnames()


def test_build_context_is_read_from_stdin(tmp_path: Path) -> None:
    dockerfile = b"FROM scratch\n"
    from_dockerfile = load_build_source("-", "", io.BytesIO(dockerfile))
    with tarfile.open(fileobj=io.BytesIO(b"".join(from_dockerfile.blocks()))) as members:
        assert members.getnames() == ["Dockerfile"]
    (tmp_path / "Dockerfile").write_bytes(dockerfile)
    packed = b"".join(stream_context_archive(BuildContext(tmp_path)))
    from_archive = load_build_source("-", "other", io.BytesIO(packed))
    assert (b"".join(from_archive.blocks()), from_archive.dockerfile, from_archive.repeatable) == (
        packed,
        "other",
        False,
    )
    with pytest.raises(Refused):
        load_build_source("-", "", io.BytesIO(b"FROM scratch\nRUN --mount=type=secret,id=a x\n"))
    with pytest.raises(Invalid):
        load_build_source("-", "", io.BytesIO(b""))


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("FROM a\nRUN x\n", []),
        ("FROM a\n# syntax=x\nRUN echo $((1 << 3)) && cat <<< y\n", []),
        ("# escape=`\n# syntax=x\nFROM a\n", [2]),
        ("# escape=`\nFROM a\nRUN a `\n  --mount=x\nRUN --mount=x b\n", [5]),
        ("FROM a\nRUN \\\n\n  # why\n  --mount=type=tmpfs,target=/x y\n", [2]),
        ("FROM a\nCOPY <<EOF /x\nhello\nEOF\n", [2]),
        ("FROM a\nCOPY --chown=1 --link a b\nADD --checksum=x a b\n", [2, 3]),
        ("FROM --platform=$BUILDPLATFORM a\n", [1]),
    ],
)
def test_buildkit_only_syntax_is_detected(text: str, found: list[int]) -> None:
    assert [number for number, _ in find_buildkit_features(text)] == found


@given(messages=st.lists(st.dictionaries(st.text(), st.text() | st.integers())), cut=st.integers(1, 9))
def test_progress_messages_are_parsed_across_any_split(messages: list[dict[str, object]], cut: int) -> None:
    text = "\n".join(json.dumps(message) for message in messages).encode()
    decoder = MessageDecoder()
    decoded = [message for offset in range(0, len(text), cut) for message in decoder.feed(text[offset : offset + cut])]
    assert [*decoded, *decoder.close()] == messages


def test_layers_are_repainted_on_a_terminal() -> None:
    written: list[str] = []
    display = ProgressDisplay(written.append, 120)
    for layer, status, detail in (
        ("a", "Waiting", {}),
        ("b", "Waiting", {}),
        ("a", "Downloading", {"current": 1_000_000, "total": 4_000_000}),
    ):
        display.show({"id": layer, "status": status, "progressDetail": detail})
    bar = f"[{'=' * 12}>{' ' * 38}]      1MB/4MB"
    assert written == ["a: Waiting\n", "b: Waiting\n", f"\x1b[2A\r\x1b[2Ka: Downloading {bar}\r\x1b[2B"]
    display.show({"status": "Done"})
    display.show({"id": "a", "status": "Again", "progressDetail": {}})
    assert written[3:] == ["Done\n", "a: Again\n"]


def test_lines_of_several_nodes_do_not_mix() -> None:
    written: list[str] = []
    display = ProgressDisplay(written.append)
    for prefix, text in (("a  ", "Step 1"), ("b  ", "Step 1"), ("a  ", "\n"), ("b  ", "\none\ntw"), ("a  ", "end")):
        display.show({"stream": text}, prefix)
    display.close("a  ")
    display.close("b  ")
    assert "".join(written) == "a  Step 1\nb  Step 1\nb  one\na  end\nb  tw\n"


def test_progress_bars_are_formatted() -> None:
    assert format_progress_bar({}, 200) == ""
    assert format_progress_bar({"current": 5}, 200) == "      5B"
    assert format_progress_bar({"current": 5, "total": 10}, 80) == "      5B/10B"
    assert format_progress_bar({"current": 15, "total": 10}, 80) == "     15B"
