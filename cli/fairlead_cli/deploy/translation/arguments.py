"""Moves the arguments that could contain a secret out of the pod template, which read-only users can see."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import build_secret, get_name
from fairlead_cli.deploy.translation.process import escape_arguments
from fairlead_cli.deploy.translation.services import Service
from fairlead_wire.kubernetes.object_fields import get_field, get_list

ARGUMENT_PREFIX = "FAIRLEAD_ARG_"
PASSWORD_WORD = r"(?:pass(?:word|wd|phrase)?|pwd|secret|token|(?:api|access|secret|private)_?key)"  # noqa: S105
"""Marks a secret in any text. Match it without case."""
SECRET_WORD = rf"(?:{PASSWORD_WORD}|(?:(?<!val)keys?|pw|(?<![a-z])(?:pin(?:code)?|salt|credentials?))(?![a-z]))"
"""Marks a secret in a variable's name. It does not match the names of programs such as Valkey and Keycloak."""
_SECRET_NAME = re.compile(SECRET_WORD, re.IGNORECASE)
_PASSWORD_NAME = re.compile(PASSWORD_WORD, re.IGNORECASE)
_SETTING = re.compile(r"[0-9]{1,5}|true|false", re.IGNORECASE)
_LITERAL_PASSWORD = re.compile(
    r"""--[a-z-]{0,20}(?:pass|password|secret|token)[ =]["']?([^$\s"'-]\S*)|://[^\s/:@]*:([^$\s/@][^\s/@]*)@"""
)
_WORD = re.compile(r"""[^\s"'\\;&|<>()`]+""")
"""Compose splits a command like a shell, so a value with other characters can arrive in pieces."""


def hide_arguments(
    namespace: str, service: Service, container: Document, substitutions: Mapping[str, str], salt: str
) -> tuple[Document, list[Document]]:
    """Return a container that gets these arguments from a Secret, and that Secret. Its processes get the same text.

    `substitutions` has the variables that Compose substituted in the service's commands. Raises `Invalid` if a health
    check has a secret, and the image has no shell.
    """
    commands = {key: _unescape(value) for key, value in container.items() if key in ("command", "args")}
    probes = ("startupProbe", "readinessProbe") if get_field(service.spec, "healthcheck", "test") else ()
    checks = {key: _unescape(get_list(container, key, "exec", "command")) for key in probes}
    words = _list_secret_words(service, substitutions, [*commands.values(), *checks.values()])
    names = _name_arguments([*commands.values(), *(command[1:] for command in checks.values())], words)
    if not names:
        return container, []
    contents = {name: argument.encode() for argument, name in names.items()}
    secret = build_secret(namespace, service.object_name, "args", contents, salt)
    env = [{"name": name, "valueFrom": {"secretKeyRef": {"name": get_name(secret), "key": name}}} for name in contents]
    result = {**container, "env": [*get_list(container, "env"), *env]}
    for key, command in commands.items():
        result[key] = [f"$({names[item]})" if item in names else escape_arguments([item])[0] for item in command]
    for key, command in checks.items():
        if names.keys() & command[1:]:
            result[key] = {**container[key], "exec": {"command": _wrap_in_shell(service, command, names)}}
    return result, [secret]


def _name_arguments(commands: Iterable[list[str]], words: set[str]) -> dict[str, str]:
    """Return the name of a variable for each argument that contains one of these words."""
    hidden = dict.fromkeys(item for command in commands for item in command if any(word in item for word in words))
    return {argument: f"{ARGUMENT_PREFIX}{number}" for number, argument in enumerate(hidden)}


def _unescape(arguments: Iterable[str]) -> list[str]:
    return [argument.replace("$$", "$") for argument in arguments]


def _list_secret_words(service: Service, substitutions: Mapping[str, str], commands: Iterable[list[str]]) -> set[str]:
    """Return the parts of all substituted values except ports and switches, and of recognizable literal passwords."""
    values = [
        value for name, value in substitutions.items() if _SECRET_NAME.search(name) or not _SETTING.fullmatch(value)
    ]
    for command in commands:
        values += [option or url for option, url in _LITERAL_PASSWORD.findall(" ".join(command))]
    passwords = {value for name, value in service.environment.items() if _PASSWORD_NAME.search(name) and value[5:]}
    return passwords | {word for value in values if value for word in _WORD.findall(value) or [value]}


def _wrap_in_shell(service: Service, command: list[str], names: Mapping[str, str]) -> list[str]:
    """Return a probe's command. In a probe, the kubelet does not expand the variables that come from a Secret."""
    if not service.image.has_shell:
        findings = Findings()
        message = (
            "Read-only users could see a variable or a password in it, because the image has no /bin/sh to pass it. "
            "Let the check read it from `environment`, or write a value that is not secret into the file."
        )
        findings.refuse(service.format_key("healthcheck.test"), message)
        findings.raise_refusals()
    script = " ".join(f'"${names[item]}"' if item in names else shlex.quote(item) for item in command)
    return escape_arguments(["/bin/sh", "-c", f"exec {script}"])
