"""The acme add-on: its settings, its objects, and the warnings about missing certificates."""

import json
from dataclasses import replace

import jsonschema
import pytest
import yaml

from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.offline.images import list_spec_images
from fairlead_controller.plan.impact import addons as impacts
from fairlead_controller.plan.status.ingress_certificates import HTTPS
from fairlead_controller.spec.addon_rules import list_notes
from fairlead_controller.spec.parse import parse_spec
from fairlead_controller.spec.schema import build_json_schema
from fairlead_testing.agent.http_server import DirectoryCa
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_testing.lab.workloads import extend_spec
from fairlead_testing.planner.concerns import list_cluster_warnings, list_concerns
from fairlead_testing.planner.spec_text import parse_config
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.errors import Invalid
from fairlead_wire.protocol import acme
from fairlead_wire.protocol.acme import CertificateProblem, CertificateReport, ProblemReason
from fairlead_wire.protocol.conditions import observe_condition

EMAIL, DIRECTORY = "ops@example.com", "https://ca.example.test:14000/dir"
NODE, ISSUER = "id-lab-1", "deployment/fairlead-acme/acme-issuer"
PROBLEM = CertificateProblem("shop.example.test", "shop/web", ProblemReason.WRONG_DNS_RECORD, "It is 192.0.2.9.")


def build_addons(settings, **ingress):
    return {"ingress": {"hostPorts": True, **ingress, **({} if settings is None else {"acme": settings})}}


def build_text(settings, **fields):
    return extend_spec(SPEC, json.dumps({"addons": build_addons(settings), **fields}))


def converge(settings=EMAIL, **fields):
    world = World((build_node(1),), build_cluster(addons=build_addons(settings), **fields))
    world.run()
    return world


def get_objects(world):
    return {spec.name: json.loads(spec.manifest) for spec in world.assignments[NODE].objects}


def get_container(world):
    return get_objects(world)[ISSUER]["spec"]["template"]["spec"]["containers"][0]


def parse(text):
    return parse_spec(text, {}, "cluster.yaml")


def list_invalid_fields(text):
    with pytest.raises(Invalid) as raised:
        parse(text)
    return [problem.where.split()[-1] for problem in raised.value.problems]


@pytest.fixture
def ca_pem(tmp_path):
    DirectoryCa(tmp_path)
    return (tmp_path / "ca.crt").read_text()


@pytest.mark.parametrize("settings", [EMAIL, {"email": EMAIL, "directory": DIRECTORY, "redirect": False}])
def test_the_parser_and_the_json_schema_accept_both_forms(settings):
    text = build_text(settings)
    assert parse(text).spec.addons.ingress.acme.email == EMAIL
    jsonschema.validate(yaml.safe_load(text), build_json_schema())


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        (True, ""),
        ("", ".email"),
        ("example.com", ".email"),
        ("a@example.com, b@example.com", ".email"),
        ("$(HOME)@example.com", ".email"),
        (f"{EMAIL}\n", ".email"),
        ({"directory": DIRECTORY}, ".email"),
        ({"email": EMAIL, "directory": "http://ca.example.test/dir"}, ".directory"),
        ({"email": EMAIL, "directory": "https://user:secret@ca.example.test/dir"}, ".directory"),
        ({"email": EMAIL, "directory": "https://ca.example.test:70000/dir"}, ".directory"),
        ({"email": EMAIL, "certificateAuthority": "ca.crt"}, ".certificateAuthority"),
    ],
)
def test_invalid_settings_are_rejected(settings, field):
    assert list_invalid_fields(build_text(settings)) == [f"spec.addons.ingress.acme{field}"]


@pytest.mark.parametrize(
    "damage",
    [
        lambda pem: pem[:200],
        lambda pem: pem.replace("\n", " "),
        lambda pem: f"{pem}-----BEGIN PRIVATE KEY-----\nAA==\n-----END PRIVATE KEY-----\n",
    ],
)
def test_the_ca_must_be_usable_and_have_no_key(ca_pem, damage):
    parse(build_text({"email": EMAIL, "certificateAuthority": ca_pem}))
    text = build_text({"email": EMAIL, "certificateAuthority": damage(ca_pem)})
    assert list_invalid_fields(text) == ["spec.addons.ingress.acme.certificateAuthority"]


def test_a_tenant_whose_route_names_could_equal_the_issuers_is_rejected():
    parse(build_text(None, tenants={"fairlead": {}}))
    assert list_invalid_fields(build_text(EMAIL, tenants={"fairlead": {}})) == ["spec.tenants.fairlead"]


def test_only_clusters_with_acme_need_the_image():
    assert list_spec_images(parse_config(build_text(EMAIL))) - list_spec_images(parse_config(build_text(None))) == {
        "acme-issuer"
    }
    disabled = extend_spec(build_text(EMAIL), "addons: {ingress: {enabled: false}}")
    assert "acme-issuer" not in list_spec_images(parse_config(disabled))


def test_without_a_redirect_no_existing_object_changes():
    before, after = get_objects(converge(None)), get_objects(converge({"email": EMAIL, "redirect": False}))
    assert before.items() <= after.items()
    assert "acme" not in json.dumps(before)
    assert "--redirect-middleware" not in json.dumps(after)


def test_the_issuer_can_read_secrets_only_in_its_own_namespace():
    objects = get_objects(converge())
    rules = objects["clusterrole/fairlead:acme-issuer"]["rules"]
    assert {resource for rule in rules for resource in rule["resources"]}.isdisjoint({"secrets", "configmaps", "*"})
    writable = [rule["resources"] for rule in rules if not set(rule["verbs"]) <= {"list", "watch"}]
    assert writable == [["events"]]


def test_a_changed_ca_replaces_the_pod(ca_pem):
    worlds = (converge({"email": EMAIL, "certificateAuthority": pem}) for pem in (ca_pem, ca_pem * 2))
    first, second = (get_objects(world)[ISSUER]["spec"]["template"] for world in worlds)
    assert first != second


def test_the_issuer_uses_the_proxy_of_the_spec():
    variables = get_container(converge(proxy={"url": "http://proxy.example.test:3128"}))["env"]
    assert {"name": "HTTPS_PROXY", "value": "http://proxy.example.test:3128"} in variables
    assert "PROXY" not in json.dumps(get_container(converge()))


def test_disabling_acme_keeps_the_certificates():
    world = converge()
    world.apply(addons=build_addons(None))
    removed = set()
    while moves := world.ready():
        world.perform(moves)
        removed |= {removal.name for removal in world.assignments[NODE].removals}
        world.settle_all()
    assert {ISSUER, "configmap/fairlead-acme/status"} <= removed
    assert "namespace/fairlead-acme" not in removed


@pytest.mark.parametrize(
    ("before", "after", "outages"),
    [
        (None, EMAIL, [False]),
        (EMAIL, None, [True]),
        (EMAIL, {"email": EMAIL, "directory": DIRECTORY}, [True]),
        ({"email": EMAIL, "directory": DIRECTORY}, EMAIL, [False]),
        (EMAIL, "new@example.com", []),
        (None, None, []),
    ],
)
def test_the_plan_shows_changed_certificates(before, after, outages):
    clusters = (build_cluster(addons=build_addons(settings)) for settings in (before, after))
    assert [impact.outage for impact in impacts.list_impacts(*clusters)] == outages


@pytest.mark.parametrize(
    ("settings", "has_note"),
    [(EMAIL, True), ("ops@myexample.com", False), ({"email": EMAIL, "directory": DIRECTORY}, False)],
)
def test_an_email_that_lets_encrypt_rejects_gets_a_note(settings, has_note):
    assert any(list_notes(parse(build_text(settings)))) == has_note


def build_reporting_state(world, message):
    world.record_observation(NODE, observe_condition(acme.CONDITION, message))
    return world.snapshot()


@pytest.mark.parametrize("reason", [*ProblemReason, "FromANewerIssuer"])
def test_a_missing_certificate_is_only_a_warning(reason):
    state = build_reporting_state(converge(), CertificateReport(1, (replace(PROBLEM, reason=reason),)).encode())
    [warning] = list_certificate_warnings(state)
    assert (warning.subject, warning.warning, warning.cause) == (HTTPS, True, PROBLEM.detail)
    assert PROBLEM.host in warning.reason
    assert warning.cure
    assert list_concerns(state, None) == ()


def test_an_aaaa_record_is_not_reported_as_a_missing_certificate():
    report = CertificateReport(2, (replace(PROBLEM, reason=ProblemReason.NO_IPV6), replace(PROBLEM, reason="Other")))
    record, missing = list_certificate_warnings(build_reporting_state(converge(), report.encode()))
    assert record.reason != missing.reason
    assert "fairlead.dev/ipv6-proxy=true" in record.cure


def test_warnings_name_the_expiry_and_count_the_omitted_hostnames():
    report = CertificateReport(43, (replace(PROBLEM, expires=1800000000),))
    expiring, omitted = list_certificate_warnings(build_reporting_state(converge(), report.encode()))
    assert "2027-01-15 08:00" in expiring.reason
    assert "42" in omitted.reason


def test_an_old_report_is_ignored_after_acme_is_disabled():
    state = build_reporting_state(converge(None), CertificateReport(1, (PROBLEM,)).encode())
    assert not [*list_certificate_warnings(state)]


@pytest.mark.parametrize("text", ["", "[]", "null", '{"problems": 1}', '{"total": 1, "problems": [1]}', "[" * 9999])
def test_a_damaged_report_has_no_problems(text):
    assert acme.parse_report(text) == CertificateReport()


def test_a_report_is_short_and_printable():
    entry = {"host": "a\x1b[2J\n", "detail": "x" * 9999, "expires": 10**30}
    report = acme.parse_report(json.dumps({"total": 100, "problems": [entry] * 100}))
    assert len(report.encode()) < 10000
    assert (report.problems[0].host, report.problems[0].expires) == ("a[2J", 0)


def list_certificate_warnings(state):
    return list_cluster_warnings(state, "ingress-certificate-failed")


@pytest.mark.parametrize(
    ("edition", "settings", "image", "is_mounted"),
    [
        (LATEST_EDITION, EMAIL, "acme-issuer:2", True),
        (LATEST_EDITION, {"email": EMAIL, "redirect": False}, "acme-issuer:2", False),
        (Edition.ETCD_MEMBERSHIP, EMAIL, "acme-issuer:1", False),
    ],
)
def test_only_a_current_issuer_behind_a_proxy_redirects_through_a_config_map(edition, settings, image, is_mounted):
    cluster = build_cluster(addons=build_addons(settings, trustedProxies=["198.51.100.0/24"]))
    world = World((build_node(1),), replace(cluster, edition=edition))
    world.run()

    objects = get_objects(world)
    assert get_container(world)["image"].endswith(image)
    assert ("configmap/fairlead-ingress/acme-redirects" in objects) == is_mounted
    for name in (ISSUER, "daemonset/fairlead-ingress/traefik"):
        assert ("acme-redirects" in json.dumps(objects[name])) == is_mounted
