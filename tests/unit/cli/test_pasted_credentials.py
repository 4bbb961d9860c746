"""Errors never repeat a credential that a user has passed in place of a name or a path."""

import base64
import json
import shlex
import time
import traceback
from types import SimpleNamespace

import pytest

from fairlead.api.v1 import nodes_pb2
from fairlead.client import contexts
from fairlead.client.clients import Client
from fairlead_cli.local_state.contexts import format_program
from fairlead_cli.main import main
from fairlead_controller import app as controller_app
from fairlead_controller.api.subjects import describe_subject
from fairlead_wire.errors import FairleadError, Invalid, Missing

KEY_LINES = ["MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgNotARealKey0/ab+", "Zq8" * 21 + "A", "c2hvcnQgbGFzdA=="]
KEY = "\n".join(("-----BEGIN PRIVATE KEY-----", *KEY_LINES, "-----END PRIVATE KEY-----\n"))
FIELDS = {"name": "ci", "endpoint": "127.0.0.1:1", "fleet_id": "f", "authority": "a", "certificate": "c", "key": KEY}
CONTEXT = json.dumps(FIELDS, indent=2)
TOKEN = f"FLT1-{'a' * 52}-{'topsecret2' * 2}abcdef"
CREDENTIALS = {
    "context": CONTEXT,
    "one-line": json.dumps(FIELDS),
    **{f"base64-{shift}": base64.b64encode(f"{' ' * shift}{CONTEXT}".encode()).decode() for shift in range(3)},
    "wrapped-base64": base64.encodebytes(CONTEXT.encode()).decode(),
    "key": KEY,
    "invitation": f"{TOKEN}@127.0.0.1:1",
    "url": "postgres://app:topsecret/x@127.0.0.1/db",
    "url-with-email": "postgres://ann@example.com:topsecret@127.0.0.1/db",
    "url-with-query": "postgres://127.0.0.1/db?user=app&password=topsecret&sslmode=require",
    "random-key": "wJalrXUtnFEMI/K7MDENG/bPxRfiCYtopsecret0",
}
each_credential = pytest.mark.parametrize("value", CREDENTIALS.values(), ids=CREDENTIALS)


@pytest.fixture(autouse=True)
def configuration(tmp_path, monkeypatch):
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.setenv("FAIRLEAD_DEBUG", "1")
    monkeypatch.chdir(tmp_path)


def assert_hidden(value, text):
    parts = [value[start : start + 24] for start in range(0, len(value) - 24, 12)] if len(value) > 200 else []
    assert [part for part in (*parts, *KEY_LINES, "topsecret") if part in text] == []


@each_credential
@pytest.mark.parametrize(
    "command",
    [
        "--context {} status",
        "status --context={}",
        "docker ps --context {}",
        "context use {}",
        "context show {}",
        "context rm --yes {}",
        "cluster validate -f {}",
        "status -o {}",
        "version {}",
        "{}",
    ],
)
def test_argument_is_not_repeated(value, command, capsys):
    assert main([word.format(value) for word in command.split()]) == 1
    assert_hidden(value, "".join(capsys.readouterr()))


@each_credential
@pytest.mark.parametrize("command", ["status", "support", "context show"])
def test_variable_is_not_repeated(value, command, monkeypatch, capsys):
    monkeypatch.setenv("FAIRLEAD_CONTEXT", value)
    assert main(command.split()) == 1
    assert_hidden(value, "".join(capsys.readouterr()))


@pytest.mark.parametrize("value", [CONTEXT, CREDENTIALS["wrapped-base64"]], ids=["plain", "base64"])
def test_context_that_the_shell_has_split_is_not_repeated(value, capsys):
    assert main(["status", "--context", *value.split()]) == 1
    assert_hidden(value, "".join(capsys.readouterr()))


@each_credential
def test_traceback_of_the_python_client_does_not_repeat_the_value(value, monkeypatch):
    monkeypatch.setenv("FAIRLEAD_CONTEXT", value)
    for argument in (value, ""):
        with pytest.raises(Invalid) as raised:
            Client(argument)
        assert_hidden(value, "".join(traceback.format_exception(raised.value)))


def test_traceback_of_an_internal_error_does_not_repeat_an_argument(monkeypatch, capsys):
    monkeypatch.setattr("fairlead_cli.local_state.contexts.use", int)
    assert main(["context", "use", TOKEN]) == 1
    error = capsys.readouterr().err
    assert ("Traceback" in error, "topsecret" in error) == (True, False)


@pytest.mark.parametrize("options", [["--password-file", "topsecret"], ["--password-file=topsecret'"], ["topsecret"]])
def test_password_in_place_of_its_file_is_not_repeated(options, capsys):
    assert main(["registry", "set", "registry.example.com", "--username", "ci", *options]) == 1
    assert "topsecret" not in capsys.readouterr().err


def test_missing_password_file_is_named(capsys):
    assert main(["registry", "set", "registry.example.com", "--username", "ci", "--password-file", "ci.txt"]) == 1
    assert "ci.txt" in capsys.readouterr().err


def test_option_in_the_advice_stays_readable_if_the_value_is_one_of_its_words(capsys):
    assert main(["registry", "set", "registry.example.com", "--username", "ci", "--password-file", "password"]) == 1
    assert "--password-file" in capsys.readouterr().err


@pytest.mark.parametrize(
    "options", [["--database-url-file", CREDENTIALS["url"]], ["--passphrase-file", "topsecret"], ["--key-file", KEY]]
)
def test_controller_does_not_repeat_a_secret_in_place_of_its_file(options, capsys):
    assert controller_app.main(["init", "--data", "data", "--address", "127.0.0.1", *options]) == 1
    error = capsys.readouterr().err
    assert "No such option" not in error
    assert_hidden("", error)


@pytest.mark.parametrize("kind", [kind for kind in CREDENTIALS if kind != "random-key"])
def test_api_errors_and_the_audit_log_do_not_repeat_a_credential_in_a_name(kind):
    value = CREDENTIALS[kind]
    subject = describe_subject(nodes_pb2.GetNodeRequest(name=f"nodes/{value}"))
    assert_hidden(value if "base64" in kind else "", f"{FairleadError(f'Node {value!r} not found.')} {subject}")


@pytest.mark.parametrize(
    "text",
    [
        "Use postgresql://USER:PASSWORD@HOST/DATABASE.",
        f"Cannot pull oci://registry:5000/shop@sha256:{'ab' * 32} for ssh://admin@web-1:22.",
        "Cannot reach https://[2001:db8::1]:8443/charts/shop@v1.",
        "Cannot open https://id.example.com:8443?login_hint=ann@example.com.",
        "Cannot open https://example.com/?token_type=bearer&key=name.",
        'The response was {"issuer":"https://id.example.com","email":"ann@example.com"}.',
        "The file must start with -----BEGIN PRIVATE KEY-----, and a token with FLT1-.",
    ],
)
def test_other_text_stays_readable(text):
    assert FairleadError(text).message == text


@pytest.mark.parametrize("unit", ["a:/:", "{:08d}UFJJVkFURSBLRVktaaaaaaaaaaaaaaaaaaaa" + ",x" * 20 + ","])
def test_long_name_in_a_request_does_not_block_the_controller(unit):
    """Any caller can send such a name. The limit is 20 times the time of an ordinary text with the same length."""
    name = "".join(map(unit.format, range(1_000_000 // len(unit))))
    seconds = []
    for text in ("word " * (len(name) // 5), name):
        start = time.process_time()
        FairleadError(text)
        seconds.append(time.process_time() - start)
    assert seconds[1] < 20 * seconds[0]


def test_audit_log_searches_only_the_start_of_a_large_request(monkeypatch):
    searched = []
    monkeypatch.setattr("fairlead_controller.api.subjects.hide_credentials", lambda text: searched.append(text) or text)
    describe_subject(SimpleNamespace(names=["a" * 100_000] * 100))
    assert sum(map(len, searched)) < 100_000


@pytest.mark.parametrize("path", ["ci.json", "./ci", "~/ci.json"])
def test_option_and_variable_accept_a_path(path, tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("HOME", str(tmp_path))
    file = tmp_path / path.rpartition("/")[2]
    file.write_text(CONTEXT)
    assert main(["--context", path, "context", "show"]) == 0
    assert str(file) in capsys.readouterr().out
    monkeypatch.setenv("FAIRLEAD_CONTEXT", path)
    assert main(["context", "show"]) == 0
    Client().close()
    assert contexts.get_reference(contexts.find(path)) == str(file)


def test_advice_selects_the_file_and_not_a_saved_context_with_its_name(tmp_path):
    file = tmp_path / "my keys" / "ci.json"
    file.parent.mkdir()
    file.write_text(CONTEXT)
    contexts.save(contexts.Context(**FIELDS))
    commands = [shlex.split(format_program(contexts.find(value))) for value in (str(file), "ci")]
    assert commands == [["fairlead", "--context", str(file)], ["fairlead", "--context", "ci"]]


@pytest.mark.parametrize(("value", "lists_contexts"), [("keys/ci", False), ("ci.json", False), ("ci", True)])
def test_only_a_missing_name_gets_the_advice_to_list_contexts(value, lists_contexts):
    with pytest.raises(Missing) as raised:
        contexts.find(value)
    assert ("context ls" in raised.value.next_step) == lists_contexts


def test_saved_context_whose_name_ends_like_a_file_is_still_found():
    contexts.save(contexts.Context(**FIELDS | {"name": "ci.json"}))
    assert contexts.get_reference(contexts.find("ci.json")) == "ci.json"
