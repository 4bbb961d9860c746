"""Removing a release's passwords from Helm's errors and the logs of hooks."""

import json

import pytest

from fairlead_agent.helm_releases.api import HelmReleaseError
from fairlead_agent.helm_releases.records import HelmRecord
from fairlead_agent.helm_releases.redaction import HIDDEN, list_release_secrets, redact


@pytest.mark.parametrize(
    ("values", "shown"),
    [
        ("auth: {users: [correct-horse]}", "correct-horse"),
        ("adminPassword: correct-horse", "Y29ycmVjdC1ob3JzZQ=="),
        ("env: [{name: API_TOKEN, value: correct-horse}]", "correct-horse"),
        ("password: 12345678", "12345678"),
        ("password: 12345678", "1.2345678e+07"),
        ("password: 12000000", "MS4yZSswNw=="),
        ("password: 1234e56", "1.234e+59"),
        ("password: 089123", "89123"),
        ("password: 12345678901234567890", "1.2345678901234567e+19"),
        ("password: 'correct\"horse\\1'", json.dumps('correct"horse\\1')[1:-1]),
        ("privateKey: |\n  first-line\n  second-line", "second-line"),
        ("{password: horse, token: correct-horse}", "correct-horse"),
        ("{plain: &shared [correct-horse], secrets: *shared}", "correct-horse"),
        ("db: {password: correct-horse}\n---\n", "correct-horse"),
        ("a: 1\n---\npassword: correct-horse\n...\n---\nb: 2", "correct-horse"),
        ("db: !custom {password: !vault correct-horse}", "correct-horse"),
        ("a: &x first\nb: &x correct-horse\npassword: *x", "correct-horse"),
        ("password: !!binary Y29ycmVjdC1ob3JzZQ==", "correct-horse"),
        ("\ufeffa: 1\r\npassword:\tcorrect-horse\r\n", "correct-horse"),
        ("password: 0123456", "0123456"),
        ("password: 0123456", "42798"),
        ("password: 0xC0FFEE", "1.264843e+07"),
        ("password: 12:34:56", "12:34:56"),
        ("password: 2024-13-45", "2024-13-45"),
        ("password: correct'horse", "correct'\\''horse"),
        ("dsn: postgres://app:correct-horse@db", "correct-horse"),
        ("dsn: postgres://db/app?password=correct-horse&user=app", "correct-horse"),
        ("secretFile: |\n  user = app\n  password = 'correct-horse'", "correct-horse"),
    ],
)
def test_values_with_secret_keys_are_hidden(values, shown):
    assert redact(f"invalid: {shown}.", list_release_secrets(["a: 1", values])) == f"invalid: {HIDDEN}."


@pytest.mark.parametrize("values", ["a: [", "a: *unknown", "a: 1\n---\n{", "a\0:\0 \0b\0", "a: \udcff", "[" * 5000])
def test_unreadable_values_are_an_error(values):
    with pytest.raises(HelmReleaseError):
        list_release_secrets([values])


def test_values_of_the_installed_revision_are_hidden():
    record = HelmRecord({"config": {"db": {"password": "correct-horse"}}})
    assert redact("correct-horse", list_release_secrets((), [record])) == HIDDEN


def test_secret_with_repeated_anchors_and_unknown_tags_is_hidden():
    secret = "{kind: Secret, metadata: {name: &x a}, stringData: {a: &x !vault correct-horse, b: *x}}"
    assert redact("correct-horse", list_release_secrets((), [HelmRecord({"manifest": secret})])) == HIDDEN


def test_data_of_secrets_and_passwords_in_urls_are_hidden():
    secret = "{kind: Secret, metadata: {name: a}, data: {a: Z2VuZXJhdGVk, b: '!'}, stringData: {c: typed}}"
    secrets = list_release_secrets((), [HelmRecord({"manifest": secret})])
    text = redact("Z2VuZXJhdGVk generated typed postgres://app:horse@db", secrets)
    assert text == f"{HIDDEN} {HIDDEN} {HIDDEN} postgres://app:{HIDDEN}@db"


def test_token_in_the_query_of_a_url_is_hidden():
    assert redact("GET /hook?access_token=horse&id=1", ()) == f"GET /hook?access_token={HIDDEN}&id=1"


def test_other_values_stay_readable():
    text = "True nginx 1 http://db:5432/path"
    values = "{image: nginx, auth: {enabled: True, retries: 1, password: ''}}"
    assert redact(text, list_release_secrets([values])) == text


def test_aliases_do_not_multiply_the_work():
    levels = (f"a{level}: &a{level} [*a{level - 1}, *a{level - 1}]" for level in range(1, 60))
    values = "\n".join(("a0: &a0 [correct-horse]", *levels, "password: *a59"))
    assert redact("correct-horse", list_release_secrets([values])) == HIDDEN
