"""`fairlead install` has one default version, and shows where its images come from before it prompts."""

import json
import re
from base64 import b64decode
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.install.images import choose_images
from fairlead_cli.main import main
from fairlead_cli.system.shipped_files import ROOT, SPEC
from fairlead_controller.plan.catalog import DEFAULT_VERSION
from fairlead_testing.images.bundle_site import serve_bundle, write_release_bundle
from fairlead_testing.install_servers import DirectoryHost, build_server, write_programs
from fairlead_wire.images import go_proxy

PROXY = "https://user:it's%40$ecret@proxy.example:8443/go,direct"


@pytest.fixture
def preview(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for name in ("FAIRLEAD_CONFIG", "KUBECONFIG"):
        monkeypatch.setenv(name, str(tmp_path / name))
    monkeypatch.setattr("fairlead_cli.commands.install.open_servers", lambda *_: nullcontext([build_server()]))
    monkeypatch.setattr("fairlead_cli.install.installation.check_connections", lambda *_: [])

    def run(*options, code=0):
        actual = main(["install", "web-1", "--dry-run", *options])
        text = "".join(capsys.readouterr())
        assert actual == code, text
        return text

    return run


@pytest.fixture
def site(tmp_path, monkeypatch):
    with serve_bundle(tmp_path, monkeypatch) as served:
        served.content = write_release_bundle(tmp_path / "b.tar.gz").read_bytes()
        yield served


def test_install_the_lab_the_help_and_the_guides_have_one_default_version(preview, capsys):
    main(["bundle", "create", "--help"])
    texts = [capsys.readouterr().out, preview(), preview("--help"), SPEC.read_text(), load_recipes(ROOT).release]
    pages = ("README.md", "docs/reference/manual-installation.md", "docs/getting-started/quick-start.md")
    texts += [(ROOT / page).read_text() for page in pages]
    assert set(re.findall(r"v1\.[3-9]\d\.\d+", " ".join(texts))) == {DEFAULT_VERSION}


def test_preview_names_unverified_inputs(preview):
    assert "kube-apiserver:" not in preview()
    assert "kube-apiserver:v1.37.9" in preview("--kubernetes", "v1.37.9")
    assert "kube-apiserver:" not in preview("--kubernetes", "v1.37.9", "--from", "source")


def test_bundle_can_be_a_url(preview, site):
    assert site.url in preview("--bundle", f"{site.url}#sha256={site.checksum}")
    assert "#sha256=" in preview("--bundle", site.url, code=1)
    assert "--bundle" in preview("--bundle", "b.tar.gz", "--from", "source", code=1)


def test_bundle_without_a_required_image_is_refused(preview):
    write_release_bundle(Path("part"), names=["agent", "controller"])
    assert "kubelet" in preview("--bundle", "part", code=1)


def test_released_wheel_downloads_its_bundle_after_the_prompt(preview, site, tmp_path, monkeypatch):
    entry = {"kubernetes": DEFAULT_VERSION, "platform": "linux/amd64", "url": site.url, "sha256": site.checksum}
    (tmp_path / "list").write_text(json.dumps([entry]))
    monkeypatch.setattr("fairlead_cli.bundle.download.RELEASED_BUNDLES", tmp_path / "list")
    assert site.url in preview()
    assert site.url not in preview("--from", "upstream") + preview("--kubernetes", "v1.37.3")
    assert choose_images(build_server(machine="aarch64"), None, "").bundle is None
    assert site.starts == []
    choose_images(build_server(host=Mock()), None, "").provide_controller(print)
    assert site.starts == [0]


def test_mirrors_reach_the_build_but_credentials_reach_no_argument_variable_or_output(preview, tmp_path, monkeypatch):
    monkeypatch.setenv("GOPROXY", PROXY)
    assert "GOPROXY" in preview()
    assert "ecret" not in preview()
    recorder = Mock()
    choose_images(build_server(host=recorder), None, "", "source").obtain(print)
    _, _, *call = recorder.change.call_args.args
    host, source = (
        DirectoryHost(tmp_path, {"docker": "exit 1", "apt-get": ""}),
        "/var/lib/fairlead-install/build/source",
    )
    host.put(f"{source}/deploy/environment.sh")
    write_programs(host.locate("/bin"), "cp mktemp")
    host.locate("/run").mkdir()
    script = 'echo "$GOPROXY"; echo "$*"; export -p; [ -z "$NETRC" ] || cp -p "$NETRC" netrc'
    host.put(f"{source}/.venv/bin/fairlead", f"#!/bin/sh\n{script}")
    host.locate(f"{source}/.venv/bin/fairlead").chmod(0o755)
    proxy, _, visible = host.read(*call).partition("\n")
    assert proxy == "https://proxy.example:8443/go,direct"
    assert "--from=source" in visible
    assert "ecret" not in visible
    assert list(host.locate("/run").iterdir()) == []

    netrc = host.locate(f"{source}/netrc")
    assert netrc.stat().st_mode & 0o077 == 0
    monkeypatch.setenv("NETRC", str(netrc))
    header = go_proxy.build_request("https://proxy.example:8443/go/a.zip").get_header("Authorization")
    assert b64decode(header.split()[1]) == b"user:it's@$ecret"
    for other in ("https://other.example:8443/go", "http://proxy.example:8443/go"):
        assert not go_proxy.build_request(other).has_header("Authorization")


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("FAIRLEAD_DEBIAN_MIRROR", "https://user:secret@mirror.example"),
        ("GOPROXY", "http://user:secret@proxy.example"),
        ("GOPROXY", "https://a:secret@proxy.example/a,https://b:secret@proxy.example/b"),
        ("GOPROXY", "https://secret@proxy.example"),
        ("GOPROXY", "https://user:a%20secret@proxy.example"),
        ("GOPROXY", "https://user:secret,a:b@proxy.example"),
    ],
)
def test_credentials_that_cannot_stay_private_are_refused(preview, monkeypatch, name, value):
    monkeypatch.setenv(name, value)
    output = preview(code=1)
    assert name in output
    assert "secret" not in output
