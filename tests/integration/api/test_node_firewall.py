"""A cluster of an earlier version on a public address gets the node firewall through `apply`."""

import json

from fairlead_controller.api.actions import planning
from fairlead_controller.model.edition import Edition
from fairlead_wire.protocol.conditions import NODE_FIREWALL


def test_status_warns_until_an_apply_whose_plan_shows_the_firewall(fairlead, spec, beside, monkeypatch):
    def list_warnings():
        status = json.loads(fairlead("status", "-o", "json").out)
        return [concern["reason"] for concern in status["concerns"] if concern["subject"] == NODE_FIREWALL]

    beside.agent("lab-1", address="203.0.113.11")
    with monkeypatch.context() as earlier:
        earlier.setattr(planning, "LATEST_EDITION", Edition.PUBLIC_SERVERS)
        assert fairlead("apply", "-f", "cluster.yaml").code == 0
    [warning] = list_warnings()
    for command in (("why", "lab"), ("node", "show", "lab-1")):
        assert warning.rstrip(".") in fairlead(*command, "-o", "json").out
    monkeypatch.setattr(planning, "LATEST_EDITION", Edition.NODE_FIREWALL)
    plan = json.loads(fairlead("plan", "-f", "cluster.yaml", "-o", "json").out)
    assert [move["action"] for move in plan["moves"]] == ["configure"]
    assert any("10250" in note for note in plan["notes"])
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert list_warnings() == []
