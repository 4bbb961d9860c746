"""What a diagnosis reveals to a tenant's members."""

from dataclasses import replace

import pytest

from fairlead_wire.applications.tenants import ADMIN_FIX, hide_node_names, hide_nodes
from fairlead_wire.protocol.applications import AppReport, AppState, Diagnosis


def hide(**fields):
    return hide_nodes(AppReport("Site", "example.com", diagnosis=Diagnosis(**fields))).diagnosis


def test_only_the_node_is_removed_from_a_report():
    facts = ("Ingress shop/web cannot serve /", "Service shop/web has no ready pod", "pod shop/web-1 keeps restarting")
    diagnosis = Diagnosis("crash-loop", facts, "Run `kubectl logs`.", 5.0, 65.0, "web", "Deployment shop/web")
    report = AppReport("Site", "example.com", AppState.DOWN, 0, 2, diagnosis, 99.0, ("A note.",))

    assert hide_nodes(report) == replace(report, diagnosis=replace(diagnosis, node=""))


@pytest.mark.parametrize(
    "code", ["node-not-ready", "volume-lost", "node-disk-pressure", "volume-directory-missing", "a-future-code"]
)
def test_a_fault_of_a_server_is_for_an_admin(code):
    facts = ("the volume is on node db-2.example.net, which is full", "node web-1 has no directory", "web-1 is full")

    diagnosis = hide(code=code, facts=facts, fix="Free space on web-1.", node="web-1")

    assert diagnosis.fix == ADMIN_FIX
    assert "web-1" not in str(diagnosis)
    assert "db-2" not in str(diagnosis)


@pytest.mark.parametrize(
    ("code", "fix", "is_kept"),
    [
        ("ingress-class-unknown", "Set ingressClassName to traefik.", True),
        ("ingress-class-unknown", "Enable the add-on, and run `fairlead apply`.", False),
        ("image-pull-failed", "Run `fairlead images push IMAGE`.", True),
        ("middleware-unknown", "Use one of these: rival-password@file.", False),
        ("unschedulable", "Add a node.", False),
        ("", "", True),
    ],
)
def test_a_member_gets_only_a_fix_within_the_tenant(code, fix, is_kept):
    diagnosis = hide(code=code, fix=fix)

    assert (diagnosis.fix == fix) == is_kept
    assert hide(code=code, fix=diagnosis.fix) == diagnosis


@pytest.mark.parametrize(
    "message",
    [
        "create Pod web-1 in StatefulSet db successful",
        'MountVolume.SetUp failed for volume "db" : secret "db" not found',
        'pods "web-1" is forbidden',
        "Created container: db",
        'Pulling image "db:18"',
    ],
)
def test_an_object_with_the_name_of_a_node_keeps_its_name(message):
    assert hide_node_names(f"{message}, says web-1", {"web-1", "db"}) == f"{message}, says a node"


@pytest.mark.parametrize("message", ['nodes "db" not found', "Pod x is on node db", 'csinode.storage.k8s.io "db"'])
def test_a_node_is_hidden_wherever_no_kind_of_object_precedes_it(message):
    assert "db" not in hide_node_names(message, {"db"})
