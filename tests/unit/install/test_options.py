"""The options and the spec file determine what `install` and `fleet controller restore` put on a server."""

from contextlib import nullcontext
from pathlib import Path

import pytest

from fairlead.api.v1 import clusters_pb2, nodes_pb2
from fairlead_cli.bringup.fleet import submit_spec
from fairlead_cli.install import checks
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.main import main
from fairlead_testing.install_servers import CONTROLLER, DirectoryHost, build_server

SPEC = "{apiVersion: fairlead/v1, kind: Cluster, metadata: {name: main}, spec: {kubernetes: v1.36.8}}"


@pytest.fixture
def preview(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for name in ("FAIRLEAD_CONFIG", "KUBECONFIG"):
        monkeypatch.setenv(name, str(tmp_path / name))

    def run(line, **facts):
        servers = [build_server(**facts)]
        for module in ("install", "controller"):
            monkeypatch.setattr(f"fairlead_cli.commands.{module}.open_servers", lambda *_: nullcontext(servers))
        return main([*line.split(), "--dry-run"]), "".join(capsys.readouterr())

    return run


@pytest.mark.parametrize(
    ("spec", "option", "release"),
    [
        (SPEC, "", "v1.36.8"),
        (SPEC, "--kubernetes v1.37.2", "v1.37.2"),
        ("[", "", "v1."),
        (SPEC.replace("v1.36.8", "v1.20.0"), "", "v1."),
    ],
)
def test_restore_builds_the_version_of_a_valid_spec_by_default(preview, spec, option, release):
    Path("cluster.yaml").write_text(spec)
    code, text = preview(f"controller restore --from s3://backups/fleet {option}")
    assert (code, release in text) == (0, True), text


@pytest.mark.parametrize(
    ("port", "facts", "expected"),
    [
        (7074, {}, 0),
        (7074, {"ports": "7074"}, 1),
        (6443, {}, 1),
        (7074, CONTROLLER | {"ports": "7074"}, 1),
        (7074, CONTROLLER | {"has_controller_unit": True}, 1),
    ],
)
def test_web_port_requires_a_free_port_and_no_systemd_unit(preview, port, facts, expected):
    code, text = preview(f"install web-1 --web-port {port}", **facts)
    assert (code, str(port) in text) == (expected, True), text


def test_preflight_warnings_are_printed(tmp_path, monkeypatch, capsys):
    warning = nodes_pb2.Finding(check="disk-space", severity=nodes_pb2.SEVERITY_WARNING, node="web-1")
    response = clusters_pb2.ApplyClusterResponse(findings=[warning])
    monkeypatch.setattr("fairlead_cli.bringup.fleet.run_with_client", lambda *_: response)
    (tmp_path / "cluster.yaml").write_text(SPEC)
    submit_spec(FleetAccess("install").target, tmp_path / "cluster.yaml")
    assert "disk-space" in capsys.readouterr().err


def test_installation_with_a_web_port_can_resume():
    facts = {"ports": "7074", "controller_command": "serve --web-port 8443 --web-port=7074"}
    assert not list(checks.check_web_port(build_server(**CONTROLLER | facts), 7074))


@pytest.mark.parametrize(("port", "command"), [("7074", "image serve --web-port 7074"), ("", "image serve")])
def test_web_port_is_part_of_the_container_command(tmp_path, port, command):
    docker = 'case "$*" in create*) echo "$*" >created ;; *inspect*) exit 1 ;; esac'
    DirectoryHost(tmp_path, {"docker": docker}).read("ensure_fleet", "image", "192.0.2.1", port)
    assert (tmp_path / "created").read_text().strip().endswith(command)


@pytest.mark.parametrize("state", ["restarting", "running", "exited", "created"])
def test_controller_that_cannot_bind_its_web_port_gets_another(preview, state):
    facts = {"controller_state": state, "ports": "7074", "controller_command": "serve --web-port 7074"}
    code, text = preview("install web-1 --web-port 8443", **CONTROLLER | facts)
    assert (code, "8443" in text) == (0, True), text


def test_unreadable_spec_does_not_block_a_restore(preview):
    Path("cluster.yaml").mkdir()
    assert preview("controller restore --from s3://backups/fleet")[0] == 0
