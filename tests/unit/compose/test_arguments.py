"""Secrets in commands leave the pod template, and the processes get the same arguments."""

import base64
import json
import re
import subprocess
import sys

import pytest

from fairlead_cli.deploy.translation.arguments import hide_arguments
from fairlead_cli.deploy.translation.inputs import Image
from fairlead_cli.deploy.translation.process import escape_arguments
from fairlead_cli.deploy.translation.services import Service, ServiceKind
from fairlead_wire.errors import Invalid
from fairlead_wire.reasons import Reason

PRINT = [sys.executable, "-c", "import json, sys; print(json.dumps(sys.argv[1:]))"]


def hide(arguments, substitutions, *, check=(), has_shell=True, environment=None):
    spec = {"environment": environment or {}}
    container = {"name": "db", "args": escape_arguments(arguments)}
    if check:
        spec["healthcheck"] = {"test": ["CMD", *check]}
        probe = {"exec": {"command": escape_arguments(check)}, "periodSeconds": 2}
        container |= {"startupProbe": probe, "readinessProbe": probe}
    service = Service("db", spec, Image("db", "db", has_shell=has_shell), ServiceKind.SERVER, ())
    return container, *hide_arguments("shop", service, container, substitutions, "salt")


def expand(arguments, variables):
    """Return arguments as the kubelet expands them."""

    def replace(match):
        return "$" if match[0] == "$$" else variables.get(match[1], match[0])

    return [re.sub(r"\$\$|\$\(([^)]*)\)", replace, argument) for argument in arguments]


@pytest.mark.parametrize("value", ["hunter2", "hunter2$$a$", "hunter2 '\"\\\n`id`\n", "$(FAIRLEAD_ARG_0)hunter2*é"])
def test_processes_get_the_same_arguments(value):
    arguments = [f"redis://:{value}@db", "$(HOME) $$ it's", "", value]
    _, container, (secret,) = hide(arguments, {"X": value}, check=[*PRINT, *arguments])
    assert "hunter2" not in json.dumps(container)
    references = {item["name"]: item["valueFrom"]["secretKeyRef"] for item in container["env"]}
    assert {item["name"] for item in references.values()} == {secret["metadata"]["name"]}
    env = {name: base64.b64decode(secret["data"][item["key"]]).decode() for name, item in references.items()}
    assert expand(container["args"], env) == arguments
    for key in ("startupProbe", "readinessProbe"):
        command = expand(container[key]["exec"]["command"], dict.fromkeys(env, ""))
        assert (
            json.loads(subprocess.run(command, env=env, capture_output=True, check=True, timeout=30).stdout)
            == arguments
        )


@pytest.mark.parametrize(
    ("arguments", "substitutions", "environment"),
    [
        (["run", "hunter2", "b"], {"X": "hunter2 b"}, {}),
        (["run", "ahunter2"], {"X": 'a"hunter2"'}, {}),
        (["run", "hunter2"], {}, {"DB_PASSWORD": "hunter2"}),
        (["--requirepass", "hunter2"], {}, {}),
        (["sh", "-c", "run --api-token='hunter2'"], {}, {}),
        (["postgres://app:hunter2@db/app"], {}, {}),
    ],
)
def test_split_and_literal_passwords_are_hidden(arguments, substitutions, environment):
    assert "hunter2" not in json.dumps(hide(arguments, substitutions, environment=environment)[1])


def test_container_without_a_secret_is_unchanged():
    arguments = ["--port=8000", "--requirepass", "$PASSWORD", "http://db:5432/a@b"]
    before, after, secrets = hide(arguments, {"PORT": "8000", "EMPTY": ""}, check=["/app", "8000"], has_shell=False)
    assert (after, secrets) == (before, [])


@pytest.mark.parametrize("name", ["VALKEY_PORT", "KEYCLOAK_PORT", "PING_PORT", "PIN", "SIM_PIN", "MASTERKEY", "DB_PW"])
def test_number_is_hidden_only_under_a_secret_name(name):
    before, after, _ = hide(["6379"], {name: "6379"})
    assert (after == before) == name.endswith("_PORT")


def test_image_without_a_shell_is_refused_only_for_a_secret_in_its_health_check():
    before, after, _ = hide(["hunter2"], {"X": "hunter2"}, check=["/app", "ping"], has_shell=False)
    assert after["readinessProbe"] == before["readinessProbe"]
    with pytest.raises(Invalid) as error:
        hide([], {"X": "hunter2"}, check=["/app", "hunter2"], has_shell=False)
    assert error.value.reason == Reason.COMPOSE_UNSUPPORTED
