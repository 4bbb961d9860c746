"""Which messages a sequence of concerns causes."""

from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_controller.model.activity import Activity, ActivityKind
from fairlead_controller.model.backups.volumes import Volume, VolumeInventory
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import Alert, ConcernKey, Incident, NotificationState, Silence, Tier
from fairlead_controller.notifications import notifier
from fairlead_controller.notifications.decisions.maintenance import Maintenance, find_maintenance
from fairlead_controller.notifications.decisions.records import adopt_alert
from fairlead_controller.notifications.holders import HolderAlarms
from fairlead_testing.notified_fleet import NotifiedFleet, build_concern, build_site
from fairlead_wire.protocol.applications import ApplicationReport, AppState, TenantReport
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.notifications import MessageKind, Outcome

HOUR = 3_600
DAY = 24 * HOUR
UPGRADE = Maintenance(frozenset({"prod"}))
REBOOT = replace(UPGRADE, nodes=frozenset({"web-2"}), rolling=frozenset({"prod"}))
SERVER = build_concern("node-unreachable", "node", "web-2")
OTHER_SERVER = replace(build_concern("node-unreachable", "node", "web-3"), reason="web-3 is unreachable.")
QUORUM = build_concern("etcd-quorum-lost", "etcd", "web-2", "web-3")
COMPONENT = build_concern("component-unhealthy", "etcd", "web-2")
ADDON = build_concern("addon-unhealthy", "ingress")
WORKLOAD = build_concern("workload-not-ready", "default/postgres")
CORDON = build_concern("node-cordoned", "cordon", "web-2")
WARNING = build_concern("snapshot-step-failing", "snapshot")
SITE = build_site("shop.example.com")
BLOG = build_site("blog.example.com")
DISPLACED = build_site("wiki.example.com", "volume-node-not-ready", "web-2")


@pytest.fixture
def fleet(monkeypatch):
    return NotifiedFleet(monkeypatch)


async def test_a_short_failure_causes_no_message(fleet):
    assert await fleet.run(60, SERVER) + await fleet.run(HOUR) + await fleet.run(80, SERVER) + await fleet.run(60) == []


async def test_a_lost_server_and_its_consequences_cause_one_message_and_one_resolution(fleet):
    assert await fleet.run(50, SERVER) + await fleet.run(HOUR, ADDON, SITE, SERVER, WORKLOAD) == ["Failure"]
    [message] = fleet.messages
    assert SITE.name in message.title
    assert all(text in message.body for text in ("Fix node-unreachable", "addon-unhealthy", WORKLOAD.subject))
    assert await fleet.run(120, ADDON, SITE) + await fleet.run(HOUR) == ["Resolved"]
    await fleet.run(DAY)
    assert (fleet.state.alerts, fleet.notifier._timers.running) == ((), {})


async def test_a_short_exclusion_causes_one_message_with_its_cause(fleet):
    network = build_concern("pod-connectivity-failed", "network", "web-2")
    exclusion = build_concern("node-excluded", "network", "web-2")
    assert await fleet.run(40, network) + await fleet.run(50, network, exclusion) == ["Failure"]
    assert all(concern.code in fleet.messages[0].body for concern in (network, exclusion))
    assert await fleet.run(HOUR) == ["Resolved"]


@pytest.mark.parametrize("later", [OTHER_SERVER, SITE, WORKLOAD, QUORUM, build_concern("etcd-full", "etcd")])
@pytest.mark.parametrize("earlier", [SERVER, ADDON, BLOG, build_concern("workload-not-ready", "preview/worker")])
async def test_an_open_failure_hides_no_other(fleet, earlier, later):
    assert await fleet.run(360, earlier) == ["Failure"]
    assert await fleet.run(310, earlier, later) == ["Failure"]
    assert (later.reason if isinstance(later, Concern) else later.name) in fleet.messages[1].body


async def test_a_second_failure_during_maintenance_has_the_quorum_and_the_site_in_its_title(fleet):
    assert await fleet.run(600, CORDON, SERVER) == []
    assert await fleet.run(50, CORDON, SERVER, OTHER_SERVER) == []
    assert await fleet.run(50, CORDON, SERVER, OTHER_SERVER, QUORUM, replace(SITE, state=AppState.STARTING)) == [
        "Failure"
    ]
    assert all(text in fleet.messages[0].title for text in ("quorum", SITE.name))


async def test_a_site_whose_pods_were_on_the_lost_servers_is_named_although_the_cluster_cannot_be_read(fleet):
    stranded = replace(SITE, state=AppState.UP, ready_pods=2, nodes=("web-2", "web-3"))
    surviving = replace(BLOG, state=AppState.UP, ready_pods=2, nodes=("web-1", "web-3"))
    fleet.read_failures = 1
    assert await fleet.run(600, SERVER, OTHER_SERVER, QUORUM, stranded, surviving) == ["Failure"]
    assert (SITE.name in fleet.messages[0].title, BLOG.name in fleet.messages[0].text) == (True, False)


async def test_the_first_message_about_a_server_names_the_sites_that_need_its_volumes(fleet):
    volume = Volume("shop/db", "pvc-1", "web-2", "/volumes/db")
    fleet.notifier._get_volumes = AsyncMock(return_value=VolumeInventory((volume,)))
    shop = replace(SITE, state=AppState.UP, ready_pods=2, nodes=("web-1", "web-3"), namespaces=("shop",))
    blog = replace(shop, name=BLOG.name, namespaces=("blog",))
    stopped = replace(shop, name="old.example.com", state=AppState.STOPPED)
    single = replace(blog, name="wiki.example.com", nodes=("web-2",))
    assert await fleet.run(600, SERVER, shop, blog, stopped, single) == ["Failure"]
    assert [site.name in fleet.messages[0].title for site in (shop, single, blog, stopped)] == [True] * 2 + [False] * 2


@pytest.mark.parametrize(
    ("earlier", "step"),
    [(SERVER, "node-unreachable"), (BLOG, "crash-loop"), (replace(SERVER, cluster="staging"), "crash-loop")],
)
async def test_the_next_step_follows_the_oldest_open_cause(fleet, earlier, step):
    await fleet.run(360, earlier)
    assert await fleet.run(310, earlier, SITE) == ["Failure"]
    assert (f"Next step: Fix {step}." in fleet.messages[1].body, SITE.name in fleet.messages[1].title) == (True, True)


async def test_the_holders_know_the_sites_that_fail_with_the_controllers_server(fleet, monkeypatch):
    own = Mock(id="id-1", revoked=False)
    own.name = "web-1"
    holder = Mock(id="id-2", address="192.0.2.2", facts=Mock(capabilities=[Capability.CONTROLLER_ALARM]))
    fleet._repositories.nodes.all = lambda: [own]
    fleet._repositories.claims.all = lambda: [Mock(node_id=own.id, cluster="prod")]
    fleet._repositories.dns_failovers = Mock()
    own.facts.capabilities = ()
    monkeypatch.setattr(notifier, "find_own_node", lambda _: own)
    monkeypatch.setattr(notifier, "predict_dns_change", lambda *_: "")
    sessions = Mock(get_connected_ids=lambda: {holder.id}, get_reachable_ids=set)
    images = Mock(holders=[holder], choose_missing_holders=AsyncMock(), list_missing_images=list)
    fleet.notifier.alarms = alarms = HolderAlarms(sessions, None, images)
    fleet.notifier._uses_holders = True
    volume = Volume("shop/db", "pvc-1", own.name, "/volumes/db")
    fleet.notifier._get_volumes = AsyncMock(return_value=VolumeInventory((volume,)))
    shops = [replace(SITE, name=f"{n}.example.com", state=AppState.UP, namespaces=("shop",)) for n in range(30)]
    await fleet.run(10, *shops, replace(BLOG, state=AppState.UP))
    alarm = alarms._latest[holder.id].alarm
    assert all(text in alarm.title for text in ("30 sites", shops[0].name, own.name))
    assert (len(alarm.title) < 250, shops[-1].name in alarm.body, BLOG.name in alarm.body) == (True, True, False)


async def test_a_cordon_does_not_explain_the_loss_of_another_etcd_member(fleet):
    assert await fleet.run(600, CORDON, SERVER) + await fleet.run(130, CORDON, SERVER, QUORUM) == ["Failure"]


@pytest.mark.parametrize("unlisted", [False, True])
async def test_many_broken_previews_hide_no_site(fleet, unlisted):
    previews = [build_site(f"pr-{number}.example.com") for number in range(100)]
    fleet.report = ApplicationReport(down_sites=105 if unlisted else 0, failing_sites=105 if unlisted else 0)
    assert await fleet.run(600, *previews) == ["Failure"]
    if unlisted:
        fleet.report = ApplicationReport(down_sites=106, failing_sites=106)
        assert await fleet.run(80, *previews) == ["Failure"]
        assert await fleet.run(HOUR, *previews[1:], build_site("a.example.com")) == ["Failure"]
    else:
        assert await fleet.run(80, *previews, build_site("www.example.com")) == ["Failure"]
        assert "www.example.com" in fleet.messages[1].title


async def test_a_warning_hides_no_other_object_with_its_code(fleet):
    first, second = (build_concern("credential-expiring", "credentials", identity=name) for name in "ab")
    assert await fleet.run(HOUR, first) + await fleet.run(HOUR, first, second) == ["Warning", "Warning"]
    assert await fleet.run(HOUR, second) + await fleet.run(HOUR) == ["Resolved", "Resolved"]
    assert [bool(message.alert_id) for message in fleet.messages] == [True, True, False, True]


@pytest.mark.parametrize(
    ("problem", "seconds"), [(SERVER, 60), (SITE, 50), (replace(SITE, state=AppState.STARTING), 60)]
)
async def test_short_failures_add_up(fleet, problem, seconds):
    for _ in range(4):
        await fleet.run(seconds, problem)
        await fleet.run(600)
    assert [message.label for message in fleet.messages] == ["Failure", "Resolved"]


@pytest.mark.parametrize(
    ("down", "up"), [(90, 390), (70, 60), (300, 3_000), (70, 7_000), (400, 600), (HOUR, 12 * HOUR + 60)]
)
async def test_a_flapping_site_causes_at_most_12_messages_a_day(fleet, down, up):
    for _ in range(2 * DAY // (down + up)):
        await fleet.run(down, SITE)
        assert fleet.messages[-1].kind is MessageKind.FAILURE or down < 90
        await fleet.run(up)
    await fleet.run(13 * HOUR)
    times = [message.time for message in fleet.messages]
    assert max(sum(start <= time < start + DAY for time in times) for start in times) <= 12
    assert fleet.messages[-1].label == "Resolved"


async def test_a_flapping_site_delays_no_other(fleet):
    for _ in range(10):
        await fleet.run(90, SITE)
        await fleet.run(390)
    assert await fleet.run(70, BLOG) + await fleet.run(70) == ["Failure", "Partly resolved"]


async def test_a_lasting_outage_of_a_flapping_site_is_reported(fleet):
    for _ in range(5):
        await fleet.run(90, SITE)
        await fleet.run(HOUR)
    await fleet.run(100, BLOG)
    assert SITE.name not in fleet.messages[-1].title
    assert await fleet.run(320, BLOG, SITE) + await fleet.run(HOUR, BLOG, SITE) == ["Still failing"]


async def test_a_site_that_alternates_between_two_failures_causes_at_most_12_messages_a_day(fleet):
    for _ in range(70):
        for problem in (SITE, build_concern("site-errors", SITE.name)):
            await fleet.run(100, problem)
            await fleet.run(500)
    assert len(fleet.messages) <= 12


async def test_a_backup_that_changes_its_problem_is_not_resolved(fleet):
    failed, old = (build_concern("volume-not-backed-up", "backup", identity=f"shop/db {kind}") for kind in "ab")
    assert await fleet.run(HOUR, failed) + await fleet.run(HOUR, old) == ["Warning", "Warning"]


async def test_a_restart_does_not_resolve_server_errors_before_they_can_be_measured(fleet):
    errors = build_concern("site-errors", SITE.name)
    await fleet.run(600, errors)
    fleet.restart()
    assert await fleet.run(150) + await fleet.run(600, errors) == []


async def test_a_site_that_is_pushed_out_of_a_tenants_report_is_not_resolved(fleet):
    fleet.add_destination("team", tenant="prod/shop")
    fleet.report = ApplicationReport(tenants=(TenantReport("shop", (SITE,), failing_sites=1),))
    await fleet.run(600)
    fleet.report = ApplicationReport(tenants=(TenantReport("shop", (BLOG,), failing_sites=2),))
    assert await fleet.run(HOUR) == ["Failure"]


async def test_a_cron_job_that_is_pushed_out_of_a_tenants_report_is_not_resolved(fleet):
    dump, cleanup = (replace(SITE, kind="CronJob", name=name) for name in ("shop/dump", "shop/cleanup"))
    fleet.add_destination("team", tenant="prod/shop")
    own = TenantReport("shop", failed_cron_jobs=(dump,), has_all_failed_cron_jobs=True)
    fleet.report = ApplicationReport(tenants=(own,))
    await fleet.run(600)
    fleet.report = ApplicationReport(tenants=(TenantReport("shop", failed_cron_jobs=(cleanup,)),))
    await fleet.run(HOUR)
    assert [alert.key.subject for alert in fleet.state.alerts if not alert.ended_at] == [dump.name, cleanup.name]
    fleet.report = ApplicationReport(tenants=(replace(own, failed_cron_jobs=()),))
    assert await fleet.run(HOUR) == ["Resolved"]


async def test_an_open_failure_is_repeated_once_a_day(fleet):
    await fleet.run(HOUR, SITE, WARNING)
    assert await fleet.run(2 * DAY + HOUR, SITE, ADDON, WARNING) == ["Failure", "Still failing", "Still failing"]


async def test_a_site_that_returns_while_its_server_stays_down_is_reported(fleet):
    await fleet.run(HOUR, SERVER, SITE)
    assert await fleet.run(300, SERVER) == ["Partly resolved"]
    assert (SITE.name in fleet.messages[1].title, fleet.messages[1].kind) == (True, MessageKind.FAILURE)


async def test_a_resolution_names_the_failure_and_not_the_start_that_has_ended_it(fleet):
    await fleet.run(200, SITE)
    await fleet.run(30, replace(SITE, state=AppState.STARTING))
    await fleet.run(100)
    assert len({message.title.partition(": ")[2] for message in fleet.messages}) == 1


async def test_a_concern_that_cannot_be_checked_is_not_resolved(fleet):
    await fleet.run(200, COMPONENT)
    assert await fleet.run(600, SERVER) + await fleet.run(60) == ["Failure", "Resolved"]


async def test_a_problem_that_gets_worse_is_not_resolved(fleet):
    await fleet.run(1_000, build_concern("site-degraded", SITE.name))
    assert await fleet.run(HOUR, SITE) == ["Failure"]


async def test_maintenance_causes_no_message_even_if_the_recovery_outlasts_it(fleet):
    for _ in range(3):
        fleet.maintenance = REBOOT
        await fleet.run(900, SERVER, ADDON, WORKLOAD)
        fleet.maintenance = Maintenance()
        await fleet.run(100, ADDON)
        await fleet.run(100)
    assert fleet.messages == []


@pytest.mark.parametrize(
    ("site", "seconds"),
    [
        (DISPLACED, 150),
        (build_site("wiki.example.com", "volume-node-not-ready", "web-3"), 60),
        (build_site("wiki.example.com", "container-config-invalid", "web-2"), 60),
    ],
)
async def test_a_reboot_explains_a_site_briefly_and_only_through_its_own_node(fleet, site, seconds):
    fleet.maintenance = REBOOT
    assert await fleet.run(seconds, SERVER, site) == []
    assert await fleet.run(20, SERVER, site) == ["Failure"]
    assert site.name in fleet.messages[0].title


async def test_a_drain_causes_no_message_and_an_old_cordon_hides_nothing_after_a_restart(fleet):
    assert await fleet.run(900, CORDON, SERVER, ADDON) + await fleet.run(HOUR, CORDON) == []
    fleet.restart()
    assert await fleet.run(140, CORDON, ADDON) == ["Failure"]


async def test_a_reboot_of_the_controllers_drained_server_causes_no_message(fleet):
    await fleet.run(60, CORDON)
    fleet.restart()
    assert await fleet.run(900, CORDON, ADDON) == []


@pytest.mark.parametrize(("problem", "seconds"), [(SERVER, 110), (ADDON, 1_900)])
async def test_maintenance_hides_neither_another_server_nor_a_lasting_failure(fleet, problem, seconds):
    fleet.maintenance = UPGRADE
    assert await fleet.run(seconds, problem) == ["Failure"]


@pytest.mark.parametrize("kind", [ActivityKind.AGENT_UPGRADE, ActivityKind.FLEET_CA_ROTATION])
@pytest.mark.parametrize("failure", [SITE, WORKLOAD])
async def test_maintenance_of_the_agents_explains_no_failure_of_an_application(fleet, kind, failure):
    fleet.maintenance = find_maintenance([Activity(kind, "", "", "", frozenset())], [], [])
    assert await fleet.run(400, SERVER, ADDON) == []
    assert await fleet.run(400, SERVER, ADDON, failure) == ["Failure"]


async def test_an_autoscaled_node_is_reported_only_if_it_is_not_forgotten(fleet):
    scaled_down = replace(SERVER, min_delay=2_700)
    assert await fleet.run(2_000, scaled_down) == []
    assert await fleet.run(800, scaled_down) == ["Failure"]


async def test_a_restart_repeats_nothing_and_loses_no_resolution(fleet):
    await fleet.run(200, SITE)
    fleet.restart()
    assert await fleet.run(70) + await fleet.run(600, SITE) == []
    fleet.restart()
    assert await fleet.run(120) == ["Resolved"]


async def test_repeated_restarts_do_not_hide_a_warning(fleet):
    for _ in range(4):
        fleet.restart()
        await fleet.run(1_500, WARNING)
    assert [message.label for message in fleet.messages] == ["Warning"]


async def test_a_returning_destination_gets_one_message_with_everything_that_it_has_missed(fleet):
    await fleet.run(200, SERVER)
    fleet.outcomes["mail"] = Outcome("Refused.")
    await fleet.run(600, SITE)
    await fleet.run(600, WORKLOAD)
    fleet.outcomes.clear()
    assert await fleet.run(600, WORKLOAD) == ["Failure"]
    assert all(text in fleet.messages[1].body for text in (SERVER.code, SITE.name, WORKLOAD.subject))


async def test_a_new_destination_gets_the_open_alerts_only(fleet):
    await fleet.run(200, SERVER)
    await fleet.run(600, SITE)
    fleet.add_destination("chat")
    assert await fleet.run(600, SITE) == ["Failure"]
    assert SERVER.code not in fleet.messages[-1].text


async def test_a_silence_postpones_only_the_matching_concerns(fleet):
    fleet.settings = replace(fleet.settings, silences=(Silence("id", fleet.now + 1_000, node="web-2"),))
    assert await fleet.run(900, SERVER, SITE) == ["Failure"]
    assert SERVER.code not in fleet.messages[0].text
    assert await fleet.run(200, SERVER, SITE) == ["Failure"]


async def test_advice_is_sent_once_together_and_is_not_resolved(fleet):
    advice = (build_concern("snapshot-not-copied"), build_concern("node-firewall-missing"))
    assert await fleet.run(80_000, *advice) == []
    assert await fleet.run(100_000, *advice) + await fleet.run(HOUR) == ["Advice"]


async def test_a_failure_does_not_delay_a_warning(fleet):
    await fleet.run(200, ADDON)
    assert await fleet.run(700, ADDON, build_concern("node-disk-low", "disk")) == ["Warning"]


async def test_a_message_is_short_and_has_no_log_excerpt(fleet):
    long = [replace(ADDON, subject=str(n), reason=f"{n}" + "x" * 5_000, cure="y" * 5_000) for n in range(500)]
    sites = [build_site(f"pr-{number}.example.com") for number in range(500)]
    await fleet.run(80, replace(SERVER, reason="It exited:\n| password=1"), *long, *sites)
    [message] = fleet.messages
    assert (len(message.text) < 2_000, "password" in message.text) == (True, False)


async def test_a_destination_gets_a_warning_about_itself_only_if_some_recipients_get_it(fleet):
    own = build_concern("notification-failing", "notification/mail")
    assert await fleet.run(HOUR, own) + await fleet.run(HOUR) == []
    fleet.outcomes["mail"] = Outcome(warning="Only some.")
    assert await fleet.run(HOUR, SITE, own) == ["Failure", "Warning"]


async def test_a_tenants_destination_gets_only_that_tenants_view(fleet):
    fleet.add_destination("team", tenant="prod/shop")
    own = replace(SITE, diagnosis=replace(SITE.diagnosis, fix="As a member."))
    fleet.report = ApplicationReport(tenants=(TenantReport("shop", (own,)), TenantReport("blog", (BLOG,))))
    parts = [
        replace(WARNING, reason=f"{claim}.", cause="On web-2.", identity=claim) for claim in ("shop/db", "blog/db")
    ]
    await fleet.run(HOUR, SERVER, SITE, BLOG, build_concern("volume-missing", "volume", parts=tuple(parts)))
    failure, warning = (message for message in fleet.messages if message.destination == "team")
    assert ("As a member." in failure.body, SITE.name in failure.title, "shop/db" in warning.title) == (True,) * 3
    assert not any(text in failure.text + warning.text for text in ("blog", "web-2", SERVER.code))
    assert not any("As a member." in message.body for message in fleet.messages if message.destination == "mail")


async def test_the_reports_of_both_holders_have_one_resolution(fleet):
    key = ConcernKey("controller-unreachable", "", "node")
    for sent_at in (fleet.now - 1_800, fleet.now):
        report = Alert(key, Tier.SERVER, "Lost.", sent_at, sent_at, notified=("mail",))
        fleet.state = replace(fleet.state, alerts=adopt_alert(fleet.state.alerts, report))
    assert await fleet.run(200) == ["Resolved"]


async def test_the_incidents_of_0_5_0_are_continued_without_a_repetition(fleet):
    old = fleet.now - 7 * DAY
    server = (ConcernKey(SERVER.code, "prod", "node", "web-2"), ConcernKey("site-down", "prod", SITE.name))
    shared = ConcernKey("credential-expiring", "prod", "credentials")
    fleet.state = NotificationState(
        incidents=(
            Incident(Tier.SERVER, "prod", old, "Lost.", "", server, ("mail",)),
            Incident(Tier.WARNING, "prod", old, "Expires.", "", (shared,), ("mail",)),
            Incident(Tier.WARNING, "prod", old, "Over.", "", (), ("mail",), resolved_at=fleet.now),
        )
    )
    credentials = [build_concern(shared.code, shared.subject, identity=name) for name in "ab"]
    assert await fleet.run(20 * HOUR, SERVER, SITE, *credentials) == ["Resolved"]
    assert "Over" in fleet.messages[0].title
    assert await fleet.run(600, SERVER, *credentials) == ["Partly resolved"]
    assert SITE.name in fleet.messages[1].title
    assert await fleet.run(HOUR) == ["Resolved", "Resolved"]
