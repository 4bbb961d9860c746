"""Which messages a sequence of concerns causes."""

from dataclasses import replace

import pytest

from fairlead_controller.model.activity import Activity, ActivityKind
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import (
    ConcernKey,
    Destination,
    Incident,
    NotificationSettings,
    Silence,
    Tier,
)
from fairlead_controller.notifications.decisions.incidents import (
    adopt_incident,
    list_pending,
    record_deliveries,
    update_incidents,
)
from fairlead_controller.notifications.decisions.maintenance import Maintenance, find_maintenance
from fairlead_controller.notifications.decisions.messages import build_delivery, describe_concerns
from fairlead_controller.notifications.decisions.timers import Timers, advance_timers
from fairlead_controller.plan.status.application_concerns import OVERFLOW_SUBJECT

ROUND_SECONDS = 10
UPGRADE = Maintenance(frozenset({"prod"}))


def build(code, subject="", *nodes):
    return Concern(nodes, subject, f"{code} {subject}.", cure=f"Fix {code}.", cluster="prod", code=code)


SERVER = build("node-unreachable", "node", "web-2")
COMPONENT = build("component-unhealthy", "etcd", "web-2")
ADDON = build("addon-unhealthy", "ingress")
SITE = build("site-down", "shop.example.com")
WORKLOAD = build("workload-not-ready", "deployment/shop")
CORDON = build("node-cordoned", "cordon", "web-2")
WARNING = build("snapshot-step-failing")


class Fleet:
    """Runs the notifier's decisions in rounds, with one destination."""

    def __init__(self):
        self.now = 1_000_000.0
        self.timers = Timers()
        self.incidents = ()
        self.settings = NotificationSettings((Destination("mail", "url"),))
        self.is_reachable = True
        self.bodies = []
        self.own_node = ""

    def run(self, seconds, *concerns, maintenance=None):
        """Return the messages as "LABEL CODE"."""
        sent = []
        for _ in range(seconds // ROUND_SECONDS):
            self.now += ROUND_SECONDS
            self.timers = advance_timers(
                self.timers,
                concerns,
                maintenance or Maintenance(),
                self.incidents,
                ROUND_SECONDS,
                own_node=self.own_node,
            )
            self.incidents = update_incidents(self.incidents, self.timers, self.settings, self.now)
            pending = list_pending(self.incidents, self.timers, ["mail"] if self.is_reachable else [])
            deliveries = [build_delivery(self.incidents[item.index], "url") for item in pending]
            self.incidents = record_deliveries(self.incidents, pending)
            sent += [" ".join(item.title.split()[2:4]).replace(":", "") for item in deliveries]
            self.bodies += [item.body for item in deliveries]
        return sent


@pytest.fixture
def fleet():
    return Fleet()


def test_a_short_failure_causes_no_message(fleet):
    assert fleet.run(60, SERVER) + fleet.run(600) + fleet.run(60, SERVER) + fleet.run(600) == []


def test_a_lost_server_and_its_consequences_cause_one_message_and_one_resolution(fleet):
    assert fleet.run(30, SERVER) + fleet.run(80, ADDON, SITE, SERVER) == ["Failure node-unreachable"]
    assert "Fix node-unreachable" in fleet.bodies[0]
    assert SITE.subject in fleet.bodies[0]
    assert fleet.run(7_200, SERVER, ADDON, SITE, WORKLOAD, WARNING) == []
    assert fleet.run(300, COMPONENT, SITE) == []
    assert fleet.run(600) == ["Resolved node-unreachable"]
    assert fleet.incidents == ()
    assert fleet.timers.running == {}


@pytest.mark.parametrize("later", [build("node-unreachable", "node", "web-3"), SITE], ids=["server", "site"])
@pytest.mark.parametrize("earlier", [SERVER, WORKLOAD, ADDON, build("site-down", "blog.example.com")])
def test_an_old_incident_does_not_hide_a_new_failure(fleet, earlier, later):
    assert len(fleet.run(3_600, earlier)) == 1
    assert fleet.run(110, earlier, later) == [f"Failure {later.code}"]


def test_a_failure_that_comes_and_goes_causes_one_message(fleet):
    sent = [message for _ in range(20) for message in fleet.run(40, SITE) + fleet.run(20)]
    assert sent + fleet.run(60) == ["Failure site-down", "Resolved site-down"]


def test_a_concern_that_cannot_be_checked_is_not_resolved(fleet):
    fleet.run(200, COMPONENT)
    assert fleet.run(600, SERVER) == ["Failure node-unreachable"]
    assert sorted(fleet.run(60)) == ["Resolved component-unhealthy", "Resolved node-unreachable"]


def test_maintenance_causes_no_message_even_if_the_recovery_outlasts_it(fleet):
    reboot = replace(UPGRADE, nodes=frozenset({"web-2"}))
    assert fleet.run(900, SERVER, SITE, ADDON, maintenance=reboot) + fleet.run(40, SITE, ADDON) + fleet.run(600) == []


def test_a_drain_causes_no_message_and_an_old_cordon_hides_nothing(fleet):
    assert fleet.run(100) + fleet.run(900, CORDON, SERVER, SITE) + fleet.run(3_600, CORDON) == []
    assert fleet.run(80, CORDON, SITE) == ["Failure site-down"]


def test_a_cordon_from_before_a_restart_delays_no_site(fleet):
    assert fleet.run(30) + fleet.run(100, CORDON) + fleet.run(80, CORDON, SITE) == ["Failure site-down"]


def test_a_reboot_of_the_controllers_drained_server_causes_no_message(fleet):
    [fleet.own_node] = CORDON.nodes
    assert fleet.run(900, CORDON, SITE) == []


def test_maintenance_hides_neither_another_server_nor_a_lasting_failure(fleet):
    assert fleet.run(110, SERVER, maintenance=UPGRADE) == ["Failure node-unreachable"]
    assert Fleet().run(1_900, SITE, maintenance=UPGRADE) == ["Failure site-down"]


def test_a_restart_repeats_nothing_and_loses_no_resolution(fleet):
    fleet.run(200, SITE)
    fleet.timers = Timers()
    assert fleet.run(70) + fleet.run(600, SITE) == []
    fleet.timers = Timers()
    assert fleet.run(120) == ["Resolved site-down"]


def test_a_failing_destination_gets_only_what_is_still_true(fleet):
    fleet.run(200, SERVER)
    fleet.is_reachable = False
    fleet.run(600)
    fleet.run(600, ADDON)
    fleet.run(600, SITE)
    fleet.run(600)
    fleet.run(600, WORKLOAD)
    fleet.is_reachable = True
    assert fleet.run(60, WORKLOAD) == ["Resolved node-unreachable", "Failure workload-not-ready"]


def test_a_silence_postpones_only_the_matching_concerns(fleet):
    fleet.settings = replace(fleet.settings, silences=(Silence("id", fleet.now + 1_000, node="web-2"),))
    assert fleet.run(900, SERVER, SITE) == ["Failure site-down"]
    assert fleet.run(200, SERVER, SITE) == ["Failure node-unreachable"]


def test_advice_is_sent_once_together_and_is_not_resolved(fleet):
    advice = (build("snapshot-not-copied"), build("node-firewall-missing"))
    assert fleet.run(80_000, *advice) == []
    assert fleet.run(100_000, *advice) + fleet.run(3_600) == ["Advice snapshot-not-copied"]


def test_a_warning_is_sent_and_resolved(fleet):
    assert fleet.run(3_600, WARNING) + fleet.run(3_600) == [f"Warning {WARNING.code}", f"Resolved {WARNING.code}"]


def test_a_message_is_short_and_has_no_log_excerpt():
    concerns = [Concern((), str(n), "x" * 5_000, cure="y" * 5_000, code="a") for n in range(500)]
    assert len("".join(describe_concerns(concerns))) < 2_000
    assert "password" not in "".join(describe_concerns([Concern((), "", "It exited:\n| password=1")]))


@pytest.mark.parametrize("later", [build("etcd-quorum-lost", "etcd", "web-1"), ADDON, WORKLOAD])
def test_an_old_unreachable_node_hides_no_failure_elsewhere(fleet, later):
    fleet.run(3_600, SERVER)
    assert fleet.run(400, SERVER, later) == [f"Failure {later.code}"]


def test_a_late_return_or_replacement_causes_no_second_message(fleet):
    fleet.run(3_600, SERVER)
    assert fleet.run(600, SERVER, COMPONENT) == []
    assert fleet.run(600, SERVER, ADDON, maintenance=UPGRADE) == []
    assert fleet.run(900, ADDON, maintenance=UPGRADE) + fleet.run(300, ADDON) == []
    assert fleet.run(600) == ["Resolved node-unreachable"]


def test_pods_get_time_to_recover_after_a_late_return(fleet):
    fleet.run(3_600, SERVER)
    assert fleet.run(20) + fleet.run(120, ADDON) + fleet.run(200, ADDON, SITE, WORKLOAD) == []
    assert fleet.run(600) == ["Resolved node-unreachable"]


@pytest.mark.parametrize(("cause", "later"), [(SERVER, SITE), (COMPONENT, ADDON)])
def test_a_failure_that_outlives_its_cause_gets_its_own_message(fleet, cause, later):
    assert fleet.run(200, cause) + fleet.run(100, cause, later) == [f"Failure {cause.code}"]
    assert fleet.run(480, later) == [f"Resolved {cause.code}", f"Failure {later.code}"]
    assert fleet.run(60) == [f"Resolved {later.code}"]


@pytest.mark.parametrize(("up_seconds", "count"), [(60, 4), (300, 8)])
def test_a_site_that_keeps_failing_causes_few_messages(fleet, up_seconds, count):
    sent = [message for _ in range(20) for message in fleet.run(300, SITE) + fleet.run(up_seconds)]
    assert len(sent + fleet.run(1_800)) == count
    assert fleet.run(100, SITE) + fleet.run(60) == ["Failure site-down", "Resolved site-down"]


def test_a_destination_gets_no_warning_about_itself(fleet):
    assert fleet.run(3_600, build("notification-failing", "notification/mail")) + fleet.run(3_600) == []
    assert fleet.run(3_600, build("notification-failing", "notification/chat")) == ["Warning notification-failing"]


def test_the_reports_of_both_holders_have_one_resolution(fleet):
    key = ConcernKey("controller-unreachable", "prod", "node", "web-1")
    for sent_at in (fleet.now - 1_800, fleet.now):
        report = Incident(Tier.SERVER, "prod", sent_at, key.code, "", (key,), ("mail",))
        fleet.incidents = adopt_incident(fleet.incidents, report)
    assert fleet.run(200) == ["Resolved controller-unreachable"]


@pytest.mark.parametrize(
    ("earlier", "worse"),
    [(build("site-degraded", SITE.subject), SITE), (COMPONENT, build("component-failed", "etcd", "web-2"))],
)
def test_a_problem_that_gets_worse_is_not_resolved(fleet, earlier, worse):
    fleet.run(1_000, earlier)
    assert fleet.run(3_600, worse) == [f"Failure {worse.code}"]
    assert sorted(fleet.run(1_000)) == sorted([f"Resolved {earlier.code}", f"Resolved {worse.code}"])


def test_a_site_that_is_pushed_out_of_a_full_list_is_not_resolved(fleet):
    others = [build("site-down", subject) for subject in (OVERFLOW_SUBJECT, "blog.example.com")]
    fleet.run(100, SITE)
    assert fleet.run(600, *others) == ["Failure site-down"]
    assert fleet.run(60, *others[1:]) == ["Resolved site-down"]


def test_a_site_that_no_message_named_is_reported_while_a_server_stays_down(fleet):
    fleet.run(3_600, SERVER, build("node-unreachable", "node", "web-3"))
    assert fleet.run(100, SERVER) + fleet.run(340, SERVER, SITE) == []
    assert fleet.run(60, SERVER, SITE) == ["Failure site-down"]
    assert fleet.run(36_000, SERVER, SITE) + fleet.run(60, SERVER) == ["Resolved site-down"]


def test_a_site_gets_time_to_recover_after_a_takeover(fleet):
    keys = tuple(ConcernKey(code, "prod", "node", "web-2") for code in ("controller-unreachable", SERVER.code))
    fleet.incidents = adopt_incident((), Incident(Tier.SERVER, "prod", fleet.now, "", "", keys, ("mail",)))
    assert fleet.run(900, SERVER, SITE) == []
    assert fleet.run(100, SERVER, SITE) == ["Failure site-down"]


def test_the_report_of_a_holder_does_not_replace_the_failure_of_another_server(fleet):
    fleet.is_reachable = False
    fleet.run(200, SERVER)
    key = ConcernKey("controller-unreachable", "prod", "node", "web-1")
    report = Incident(Tier.SERVER, "prod", fleet.now, key.code, "", (key,), ("mail",))
    fleet.incidents = adopt_incident(fleet.incidents, report)
    fleet.is_reachable = True
    assert fleet.run(200, SERVER) == ["Failure node-unreachable", "Resolved controller-unreachable"]


@pytest.mark.parametrize("code", ["node-disk-low", "controller-disk-low"])
def test_a_failure_does_not_delay_a_disk_warning(fleet, code):
    fleet.run(200, ADDON)
    assert fleet.run(700, ADDON, build(code, "disk")) == [f"Warning {code}"]


@pytest.mark.parametrize("kind", [ActivityKind.AGENT_UPGRADE, ActivityKind.FLEET_CA_ROTATION])
@pytest.mark.parametrize("failure", [SITE, WORKLOAD])
def test_maintenance_of_the_agents_explains_no_failure_of_an_application(fleet, kind, failure):
    maintenance = find_maintenance([Activity(kind, "", "", "", frozenset())], [], [])
    assert fleet.run(400, SERVER, ADDON, failure, maintenance=maintenance) == [f"Failure {failure.code}"]
