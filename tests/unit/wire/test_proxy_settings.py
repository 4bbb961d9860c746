"""Proxy settings are validated, rendered safely, and matched as Go matches them."""

from __future__ import annotations

import subprocess
from urllib.parse import unquote, urlsplit

import pytest

from fairlead_wire.images.proxy import (
    ProxySettings,
    build_no_proxy,
    is_bypassed,
    list_proxy_problems,
    remove_credentials,
    render_environment_file,
)

URL = "http://proxy.example.com:3128"


@pytest.mark.parametrize(
    ("proxy", "fields"),
    [
        (
            ProxySettings(URL, no_proxy=("a.example", ".b.example", "*.c.example", "d:5000", "10.0.0.0/8", "fd00::1")),
            [],
        ),
        (ProxySettings("https://[fd00::1]:8443", "CORP\\ann", "p w", build_no_proxy(())), []),
        (ProxySettings("proxy:3128"), ["url"]),
        (ProxySettings("socks5://proxy:1080"), ["url"]),
        (ProxySettings("http://proxy:99999"), ["url"]),
        (ProxySettings("http://wpad/proxy.pac"), ["url"]),
        (ProxySettings("http://ann:hunter2@proxy:3128"), ["url"]),
        (ProxySettings(f"{URL}\nOTHER=1"), ["url"]),
        (ProxySettings(URL, "ann"), ["password"]),
        (ProxySettings(URL, "a:b", "hunter2\n"), ["password", "username"]),
        (ProxySettings(URL, no_proxy=("a b", "a\nOTHER=1", "10.*", "https://a", "", "fe80::1%'")), ["no_proxy"] * 6),
    ],
)
def test_problems_name_the_field_and_never_the_password(proxy: ProxySettings, fields: list[str]) -> None:
    problems = list(list_proxy_problems(proxy))
    assert [problem.where for problem in problems] == fields
    assert "hunter2" not in f"{problems} {proxy.password and repr(proxy)}"


def test_special_characters_in_credentials_survive_the_environment_file() -> None:
    proxy = ProxySettings(URL, "CORP\\ann@x", "p@ss:/ $HOME'\"#%41\u00e4", build_no_proxy(()))
    script = f'{render_environment_file(proxy)}printf %s "$HTTPS_PROXY"'
    url = subprocess.run(["sh"], input=script, capture_output=True, text=True, check=True, timeout=30).stdout
    parts = urlsplit(url)
    assert (unquote(parts.username or ""), unquote(parts.password or "")) == (proxy.username, proxy.password)
    assert remove_credentials(url) == URL
    assert remove_credentials("ann:p@ss@proxy:3128") == "proxy:3128"


@pytest.mark.parametrize(
    ("host", "no_proxy", "expected"),
    [
        ("127.0.0.1", "", True),
        ("192.0.2.1", "", False),
        ("192.0.2.1", "0.0.0.0/0", True),
        ("registry.k8s.io", "0.0.0.0/0", False),
        ("192.0.2.1", "x, 192.0.2.1", True),
        ("192.0.2.1", "192.0.2.1:7072", True),
        ("192.0.2.1", "192.0.2.1:7070", False),
        ("192.0.2.1", "192.0.2.*,.2.1", False),
        ("a.example.com", "Example.com", True),
        ("a.example.com", "*.example.com", True),
        ("example.com", ".example.com", False),
        ("badexample.com", "example.com", False),
        ("a.example.com", "*", True),
    ],
)
def test_bypass_list_is_matched_as_in_go(host: str, no_proxy: str, expected: bool) -> None:
    assert is_bypassed(host, 7072, no_proxy.split(",")) is expected
