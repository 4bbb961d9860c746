"""`user create --project` makes a project a tenant, and creates a credential that reaches nothing else."""

import io
import json
from dataclasses import replace
from pathlib import Path
from threading import Event
from unittest.mock import Mock

import pytest
import yaml

from fairlead_cli import main
from fairlead_cli.commands.access import project as project_module
from fairlead_cli.framework import operation
from fairlead_cli.framework.operation import OperationRun
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.own_tenant import find_own_tenant
from fairlead_controller.api.actions import planning
from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.desired.addons.tenant_rules import TENANT_LABEL
from fairlead_testing.controller.cli_runner import SPEC
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_testing.planner.ingresses import build_ingress
from fairlead_wire.kubernetes.quantities import parse_quantity
from fairlead_wire.security.identity import Role, TenantScope

SITE = build_ingress("shop/web", "web", host="shop.example.com")
DOMAIN = "--domain shop.example.com"


@pytest.fixture
def is_stuck():
    """While this event is set, the agent applies nothing."""
    return Event()


@pytest.fixture(autouse=True)
def namespace(monkeypatch):
    """The project's namespace in Kubernetes, which the fake agent does not serve."""
    opened = Mock(**{"list_objects.return_value": []})
    monkeypatch.setattr(project_module, "open_session", lambda *_: Mock(**{"open_namespace.return_value": opened}))
    return opened


@pytest.fixture
def agent(beside, spec, is_stuck):
    issued = beside.server.authority.issue_user("anna", Role.ADMIN, 365, renewable=True)
    contexts.save(replace(contexts.find(), certificate=issued.chain.decode(), key=issued.key.decode()))
    return beside.agent("lab-1", report=lambda assigned: () if is_stuck.is_set() else report_all_healthy(assigned))


@pytest.fixture
def run(fairlead, agent):
    """A function that runs a command line."""
    return lambda command: fairlead(*command.split())


@pytest.fixture
def lab(run, agent):
    assert run("apply").code == 0
    agent.objects = {"ingresses": [SITE], "namespaces": [{"metadata": {"name": "shop"}}]}


@pytest.fixture
def create(run):
    return lambda options="": run(f"user create ci --project shop --out ci.json {options}")


@pytest.fixture
def read_cluster(run):
    return lambda: json.loads(run("status -o json").out)["clusters"][0]


@pytest.fixture
def expect_refusal(run, read_cluster, spec, monkeypatch):
    """A function that checks that a command fails with a reason, and changes nothing."""
    print_error = Mock(wraps=main.print_error)
    monkeypatch.setattr(main, "print_error", print_error)

    def expect(reason, options=f"{DOMAIN} --yes", project="shop", context="test"):
        before = (read_cluster()["revision"], spec.read_text())
        result = run(f"--context {context} user create ci --project={project} --out ci.json {options}")
        assert result.code == 1, result
        assert print_error.call_args.args[0].reason == reason, result
        assert (read_cluster()["revision"], spec.read_text()) == before
        assert not Path("ci.json").exists()
        return result

    return expect


def build_object(name, spec):
    return {"metadata": {"namespace": "shop", "name": name}, "spec": spec}


def test_project_becomes_a_tenant_and_the_next_apply_keeps_it(lab, run, create, spec):
    assert create(f"{DOMAIN} --domain Shop.Example.org. --yes").code == 0
    assert find_own_tenant(contexts.find("ci.json")) == TenantScope("lab", "shop")
    [tenant] = json.loads(run("--context ci.json tenant ls -o json").out)
    assert (tenant["namespaces"], tenant["domains"]) == (["shop"], ["shop.example.com", "shop.example.org"])
    for command in ("plan", "node ls", "user ls"):
        assert run(f"--context ci.json {command}").code == 1
    assert spec.read_text().startswith(SPEC)
    assert run("plan").code == 0


def test_project_that_was_a_tenant_before_needs_a_confirmation(lab, agent, create, expect_refusal, monkeypatch):
    agent.objects["namespaces"] = [{"metadata": {"name": "shop", "labels": {TENANT_LABEL: "shop"}}}]
    expect_refusal("CHECKS_FAILED")
    monkeypatch.setattr("sys.stdin", io.StringIO("y\n"))
    result = create(DOMAIN)
    assert (result.code, "former-tenant" in result.err) == (0, True), result


def test_quota_is_no_practical_limit_and_causes_no_warning(lab, run, create, spec):
    concerns = json.loads(run("status -o json").out)["concerns"]
    result = create(f"{DOMAIN} --yes")
    [node] = json.loads(run("node ls -o json").out)
    tenant = yaml.safe_load(spec.read_text())["spec"]["tenants"]["shop"]
    assert parse_quantity(tenant["defaultMemoryLimit"]) == int(node["memory_bytes"])
    assert parse_quantity(tenant["memory"]) == tenant["pods"] * int(node["memory_bytes"])
    assert {tenant[key] for key in ("scratch", "volumeSizes", "maxObjectSize")} == {"unlimited"}
    assert "Warning:" not in result.out + result.err
    assert "spec.tenants.shop.reach" in result.err
    after = json.loads(run("status -o json").out)["concerns"]
    assert {item["code"] for item in after} == {item["code"] for item in concerns}


def test_stdout_has_only_the_credential(lab, run):
    result = run(f"user create ci --project shop {DOMAIN} --yes --out -")
    Path("piped.json").write_text(result.out)
    assert result.out.count("\n") == 1
    assert run("--context piped.json tenant ls").code == 0


def test_script_needs_yes(lab, expect_refusal, monkeypatch):
    monkeypatch.setattr("fairlead_cli.framework.prompts.ask", lambda _: None)
    expect_refusal("INVALID", DOMAIN)


def test_dry_run_changes_nothing(lab, create, read_cluster, spec):
    result = create(f"{DOMAIN} --dry-run")
    assert (result.code, "spec.tenants.shop" in result.err) == (0, True)
    assert (int(read_cluster()["revision"]), spec.read_text(), Path("ci.json").exists()) == (1, SPEC, False)


def test_rotation_applies_nothing(lab, create, read_cluster, spec):
    assert create(f"{DOMAIN} --yes").code == 0
    text = spec.read_text()
    key = contexts.find("ci.json").key
    assert (create(DOMAIN).code, create().code) == (0, 0)
    assert (int(read_cluster()["revision"]), spec.read_text()) == (2, text)
    assert contexts.find("ci.json").key != key


@pytest.fixture
def interrupt(create, spec, monkeypatch):
    """A function that runs the command until the controller has accepted the tenant."""
    call = OperationRun.call

    def interrupt_after_apply(self, select_method, request, *arguments):
        response = call(self, select_method, request, *arguments)
        if hasattr(request, "pin"):
            raise KeyboardInterrupt
        return response

    def run_until_accepted():
        with monkeypatch.context() as interrupted:
            interrupted.setattr(OperationRun, "call", interrupt_after_apply)
            assert create(f"{DOMAIN} --yes").code == 130
        assert (spec.read_text(), Path("ci.json").exists()) == (SPEC, False)

    return run_until_accepted


def test_run_after_ctrl_c_updates_the_file(lab, run, create, interrupt):
    interrupt()
    assert run("rollout status --wait").code == 0
    assert create(f"{DOMAIN} --yes").code == 0
    assert run("plan").code == 0


def test_run_after_ctrl_c_waits_for_the_restrictions(lab, create, interrupt, is_stuck, read_cluster, spec, monkeypatch):
    is_stuck.set()
    interrupt()
    monkeypatch.setattr(operation, "follow_operation", Mock(side_effect=KeyboardInterrupt))
    assert create(f"{DOMAIN} --yes").code == 130
    assert (int(read_cluster()["revision"]), "shop" in spec.read_text(), Path("ci.json").exists()) == (2, True, False)


@pytest.mark.parametrize(
    "objects",
    [
        {"ingresses": [SITE, build_ingress("shop/old", "web", host="old.example.com")]},
        {"ingresses": [SITE, build_ingress("blog/web", "web", host="blog.shop.example.com")]},
        {"pods": [build_object("vpn", {"hostNetwork": True, "containers": [{"name": "main"}]})]},
        {"services": [build_object("db", {"type": "LoadBalancer"})]},
        {"networkpolicies": [build_object("allow-all", {"egress": [{}]})]},
    ],
    ids=["omitted hostname", "foreign subdomain", "rejected pod", "over quota", "open policy"],
)
def test_harm_to_the_site_and_further_access_are_refused(lab, agent, expect_refusal, objects):
    agent.objects = objects
    expect_refusal("CHECKS_FAILED")


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_tenant_replaces_the_open_policies_of_a_deployed_project(
    lab, run, agent, create, namespace, interrupt, is_interrupted
):
    policies = [
        build_object("fairlead-network-project", {"ingress": [{"from": [{"namespaceSelector": {}}]}]}),
        build_object("fairlead-network-from-db", {"ingress": [{"from": [{"podSelector": {}}]}]}),
    ]
    agent.objects["networkpolicies"] = policies
    namespace.list_objects.return_value = policies
    if is_interrupted:
        interrupt()
        assert run("rollout status --wait").code == 0
    assert create(f"{DOMAIN} --yes").code == 0
    namespace.delete.assert_called_once_with("NetworkPolicy", "fairlead-network-project")


def test_ingress_that_holds_a_certificate_is_no_collision(lab, agent, create):
    agent.objects["ingresses"].append(build_ingress("fairlead-acme/shop-1a2b", "none", host="shop.example.com"))
    assert create(f"{DOMAIN} --yes").code == 0


def test_tls_secret_that_could_replace_any_certificate_is_refused(run, spec, agent, expect_refusal):
    spec.write_text(SPEC + "  addons: {ingress: {hostPorts: true}}\n")
    assert run("apply").code == 0
    agent.objects = {"ingresses": [build_ingress("shop/web", "web", host="shop.example.com", secret="own")]}
    expect_refusal("CHECKS_FAILED")


def test_admin_of_the_tenant_creates_credentials_only_for_it(run, create, lab, monkeypatch):
    assert create(f"{DOMAIN} --yes").code == 0
    invitation = run("user invite zoe --tenant shop --role admin").out
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(invitation.encode())))
    assert run("login --name zoe").code == 0
    assert run("--context zoe user create deploy --project shop --out own.json").code == 0
    assert run("--context zoe user create deploy --project blog --out other.json --yes").code == 1


def test_cluster_that_cannot_be_checked_is_not_changed(lab, agent, expect_refusal):
    agent.listing_error = "The API server is down."
    expect_refusal("CHECKS_FAILED")


def test_new_edition_is_not_applied(run, expect_refusal, monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setattr(planning, "LATEST_EDITION", Edition.TENANT_MEMBERS)
        assert run("apply").code == 0
    expect_refusal("CHANGES_PENDING")


def test_edit_of_a_referenced_file_is_not_applied(lab, expect_refusal):
    with Path("zones/example.internal.zone").open("a") as zone:
        zone.write("new IN A 192.0.2.81\n")
    expect_refusal("CHANGES_PENDING")


def test_edit_of_the_spec_file_stays_pending(lab, run, create, spec):
    spec.write_text(SPEC + '  components: {kube-apiserver: {args: {audit-log-maxage: "30"}}}\n')
    assert create(f"{DOMAIN} --yes").code == 0
    [change] = json.loads(run("plan -o json").out)["spec_changes"]
    assert change["path"].startswith("spec.components")


def test_other_directory_needs_the_spec_file(lab, create, expect_refusal, run, spec, monkeypatch):
    monkeypatch.chdir(spec.parent.parent)
    assert "-f" in expect_refusal("SPEC_INVALID").err
    assert create(f"{DOMAIN} --yes -f {spec}").code == 0
    assert run(f"plan -f {spec}").code == 0


def test_setting_is_printed_if_the_file_is_missing(lab, create, spec):
    spec.unlink()
    result = create(f"{DOMAIN} --yes")
    assert (result.code, spec.exists(), "`shop: {" in result.err) == (0, False, True)


@pytest.mark.parametrize("project", ["wiki", "wiki-staging"])
def test_tenant_with_further_namespaces_is_refused(run, spec, expect_refusal, project):
    spec.write_text(SPEC + "  tenants: {wiki: {namespaces: {staging: {}}}}\n")
    assert run("apply").code == 0
    assert "--tenant wiki" in expect_refusal("REFUSED", "--yes", project).err


def test_existing_tenant_is_not_changed(run, spec, create, expect_refusal):
    spec.write_text(SPEC + "  tenants: {shop: {domains: [example.com]}}\n")
    assert run("apply").code == 0
    expect_refusal("REFUSED", "--domain example.org --yes")
    assert create(DOMAIN).code == 0
    assert run("plan").code == 0


def test_admin_who_cannot_create_credentials_adds_no_tenant(lab, run, expect_refusal):
    assert run("user create lab-admin --role admin --cluster lab --out admin.json").code == 0
    expect_refusal("OTHER_CLUSTER", context="admin.json")


@pytest.mark.parametrize(
    ("project", "options", "reason"),
    [
        ("", "--yes", "INVALID"),
        ("shop", "--yes --role admin", "INVALID"),
        ("shop", "--yes --tenant blog", "INVALID"),
        ("shop", f"--yes {DOMAIN} --ttl soon", "INVALID"),
        ("kube-system", "--yes", "INVALID"),
        ("shop", "--yes --domain https://shop.example.com", "SPEC_INVALID"),
    ],
)
def test_invalid_options_change_nothing(lab, expect_refusal, project, options, reason):
    expect_refusal(reason, options, project)


@pytest.mark.parametrize(("options", "code"), [("", 1), (f"--role viewer {DOMAIN}", 1), ("--role viewer --dry-run", 0)])
def test_without_a_project(run, options, code):
    assert run(f"user create ci --out ci.json {options}").code == code
    assert not Path("ci.json").exists()
