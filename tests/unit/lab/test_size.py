"""The number of servers that `lab up` starts, and the settings that a lab remembers."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.lab.names import DockerVersion, Lab
from fairlead_cli.lab.settings import load_server_count, resolve_lab, save_settings
from fairlead_cli.lab.spec import prepare_spec


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Use an empty state directory, so that no lab exists."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def test_new_lab_has_three_servers_by_default() -> None:
    assert resolve_lab("lab", None, 1).nodes == ["lab-1", "lab-2", "lab-3"]
    assert resolve_lab("lab", 1, 1).nodes == ["lab-1"]


def test_lab_size_is_remembered_and_can_grow() -> None:
    save_settings(resolve_lab("spare", 2, 1))
    assert resolve_lab("spare", None, 1).servers == 2
    assert resolve_lab("spare", 4, 1).servers == 4
    assert resolve_lab("lab", None, 1).servers == 3


def test_lab_cannot_shrink() -> None:
    save_settings(Lab("lab", 3))
    Lab().controller_data.mkdir()
    with pytest.raises(StepError, match="has 3 servers"):
        resolve_lab("lab", 2, 1)


@pytest.mark.parametrize(("servers", "control_planes"), [(3, 0), (3, 2), (3, 5)])
def test_invalid_control_plane_count_is_rejected(servers: int, control_planes: int) -> None:
    with pytest.raises(StepError, match="--control-planes"):
        resolve_lab("lab", servers, control_planes)


def test_shrinking_below_control_plane_count_reports_existing_size() -> None:
    save_settings(resolve_lab("lab", 3, 3))
    Lab().controller_data.mkdir()
    with pytest.raises(StepError, match="has 3 servers"):
        resolve_lab("lab", 2)


def test_a_lab_keeps_its_control_planes_unless_others_are_asked_for() -> None:
    save_settings(resolve_lab("lab", 5, 3))
    assert resolve_lab("lab").control_planes == 3
    assert "count: 3" in prepare_spec(resolve_lab("lab")).read_text()
    assert resolve_lab("lab", control_planes=1).control_planes == 1


def test_docker_choice_is_remembered() -> None:
    assert resolve_lab("lab", 1, 1).docker is DockerVersion.DEBIAN
    save_settings(resolve_lab("lab", 1, 1, docker=DockerVersion.NEWEST))
    assert resolve_lab("lab", 2, 1).docker is DockerVersion.NEWEST
    assert resolve_lab("lab", 2, 1, docker=DockerVersion.DEBIAN).docker is DockerVersion.DEBIAN


def test_truncated_size_file_is_ignored() -> None:
    save_settings(Lab("lab", 2))
    Lab("lab").server_count_file.write_text("")
    assert load_server_count("lab") is None


def test_each_server_has_a_zone_of_its_own() -> None:
    lab = Lab("lab", 20)
    assert len({lab.get_node_labels(node)["zone"] for node in lab.nodes}) == 20


def test_servers_are_assigned_to_zones_round_robin() -> None:
    lab = Lab("lab", 5, zones=2)
    assert [lab.get_node_labels(node)["zone"] for node in lab.nodes] == ["a", "b", "a", "b", "a"]
    with pytest.raises(StepError, match=r"zones: 21.*1 to 20"):
        Lab("lab", 5, zones=21)


def test_a_lab_keeps_the_release_that_was_asked_for() -> None:
    assert resolve_lab("lab", 1, 1).kubernetes == ""
    save_settings(resolve_lab("lab", 1, 1, kubernetes="v1.37.3"))
    assert resolve_lab("lab", None, 1).kubernetes == "v1.37.3"
    assert resolve_lab("lab", None, 1, kubernetes="v1.37.2").kubernetes == "v1.37.2"
