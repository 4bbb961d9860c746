"""A protection ends only if the spec disables it, and the plan then warns."""

from dataclasses import replace

import pytest
import yaml

from fairlead_controller.api.actions.export_cluster import _render_spec_files
from fairlead_controller.api.actions.restore.control_plane import rename_control_plane
from fairlead_controller.model.addons import NETWORK_POLICIES, get_enabled_addons
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.impact import ImpactKind
from fairlead_controller.model.node import Fleet
from fairlead_controller.model.security.settings import resolve_security
from fairlead_controller.model.spec_sections.security import Security
from fairlead_controller.plan.impact.protections import keep_protections, list_removed_protections, list_tenant_notes
from fairlead_controller.spec.inherited_protections import list_inherited_settings
from fairlead_controller.spec.own_security_files import list_dropped_keys, list_group_prefix_notes
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.planner.world import build_cluster

TENANTS = {"tenants": {"shop": {}}}
INGRESS = {"addons": {"reserves": True, "ingress": {"hostPorts": True}}}
TRUSTED_TENANTS = {"tenants": {"shop": {"tlsSecrets": True}}}


def apply(newest, **fields):
    spec, notes = keep_protections(build_cluster(**fields).spec, newest)
    return replace(newest, spec=spec), notes


def test_network_policies_outlast_the_last_tenant_until_they_are_disabled():
    kept, notes = apply(build_cluster(**TENANTS))
    assert (NETWORK_POLICIES in get_enabled_addons(kept), len(notes)) == (True, 1)
    assert apply(kept)[0] == kept
    disabled, notes = apply(kept, addons={"networkPolicies": False})
    assert (NETWORK_POLICIES in get_enabled_addons(disabled), notes) == (False, [])


@pytest.mark.parametrize("security", [{}, {"secretsEncryption": False, "audit": False, "nonRootEtcd": False}])
def test_removing_the_security_section_changes_no_default(security):
    newest = build_cluster(security=security)
    kept, notes = apply(newest)
    assert (resolve_security(kept), len(notes)) == (resolve_security(newest), 1)
    assert apply(kept)[0] == kept


def test_restore_on_other_control_plane_nodes_keeps_the_protections_that_the_yaml_omits():
    kept, _ = apply(build_cluster(security={}, **TENANTS))
    written = yaml.safe_dump(build_cluster().spec.model_dump(mode="json", by_alias=True, exclude_defaults=True))
    restored, _ = rename_control_plane(ClusterState(kept, Fleet((), ())), kept, written, ["new-1"])
    assert restored.spec.spec.control_plane.nodes == ("new-1",)
    assert not [*list_removed_protections(kept, restored)]


@pytest.mark.parametrize("security", [{}, {"maxTokenLifetime": "1h", "audit": {"maxAge": 365}}, {"audit": False}])
@pytest.mark.parametrize("addons", [{}, {"metricsServer": False}])
def test_export_has_the_protections_that_the_yaml_omits(security, addons):
    spec = {"kubernetes": "v1.36.8", "controlPlane": {"count": 1}, "addons": addons}
    written = yaml.safe_dump(
        {"apiVersion": "fairlead/v1", "kind": "Cluster", "metadata": {"name": "lab"}, "spec": spec}
    )
    newest = build_cluster(security=security, **TENANTS)
    stored, _ = keep_protections(parse_spec(written, {}, "cluster.yaml"), newest)
    kept = replace(newest, spec=stored, files={})
    files = _render_spec_files(kept, written)
    exported = files["cluster.yaml"].decode()
    assert parse_spec(exported, {}, "cluster.yaml") == kept.spec
    assert files["cluster.original.yaml"] == written.encode()
    settings = yaml.safe_load("\n".join(list_inherited_settings(kept, written)))
    assert Security.model_validate(settings.pop("spec.security")) == kept.spec.spec.security
    assert settings == {"spec.addons.networkPolicies": True}
    assert [list_inherited_settings(kept, text) for text in (exported, "", "{")] == [[], [], []]
    complete = f"# A comment.\n{exported}"
    assert _render_spec_files(kept, complete) == {"cluster.yaml": complete.encode()}


@pytest.mark.parametrize(
    "newest", [build_cluster(), replace(build_cluster(security={}, **TENANTS), born_secure=True, born_with_addons=True)]
)
def test_spec_is_stored_as_written_if_it_loses_nothing(newest):
    assert keep_protections(build_cluster().spec, newest) == (build_cluster().spec, [])


@pytest.mark.parametrize(
    ("before", "after", "key"),
    [
        ({}, {"security": {"secretsEncryption": False}}, "security.secretsEncryption"),
        ({}, {"security": {"audit": False}}, "security.audit"),
        ({}, {"security": {"anonymousAccess": "rbac"}}, "security.anonymousAccess"),
        ({}, {"security": {"maxTokenLifetime": "unlimited"}}, "security.maxTokenLifetime"),
        ({}, {"security": {"modernCiphers": False}}, "security.modernCiphers"),
        ({}, {"security": {"nonRootEtcd": False}}, "security.nonRootEtcd"),
        ({"security": {"profile": "cis", "podSecurity": {"enforce": "privileged"}}}, {}, "security.profile"),
        ({"security": {"podSecurity": {"enforce": "baseline"}}}, {}, "security.podSecurity"),
        ({}, {"network": {"firewall": False}}, "network.firewall"),
        ({"network": {"trustedNetworks": []}}, {}, "network.trustedNetworks"),
        ({"network": {"firewall": {"apiServer": []}}}, {}, "network.firewall.apiServer"),
        ({"network": {"firewall": {"nodePorts": []}}}, {}, "network.firewall.nodePorts"),
        (TENANTS, {}, "addons.networkPolicies"),
        (INGRESS | TENANTS, INGRESS | TRUSTED_TENANTS, "tlsSecrets"),
    ],
)
def test_plan_warns_about_a_removed_protection_but_not_about_an_added_one(before, after, key):
    old, new = (replace(build_cluster(**fields), born_secure=True) for fields in (before, after))
    [impact] = list_removed_protections(old, new)
    assert (impact.kind, f"`{key}`" in impact.message) == (ImpactKind.PROTECTION_REMOVED, True)
    assert not [*list_removed_protections(new, old)]


def test_rollback_to_a_revision_without_the_firewall_warns():
    [impact] = list_removed_protections(build_cluster(), replace(build_cluster(), edition=Edition.PUBLIC_SERVERS))
    assert "`network.firewall`" in impact.message


def test_plan_shows_the_new_default_memory_limit_once():
    latest = build_cluster(**TENANTS)
    released = replace(latest, edition=Edition.ETCD_MEMBERSHIP)
    assert [len(list_tenant_notes(old, latest)) for old in (released, latest)] == [1, 0]


def test_plan_shows_when_an_edition_adds_or_removes_the_rule_for_tls_secrets():
    latest = build_cluster(**INGRESS, **TENANTS)
    earlier = replace(latest, edition=Edition.NODE_FIREWALL)
    notes = [" ".join(list_tenant_notes(old, latest)) for old in (earlier, latest)]
    assert ("`tlsSecrets: true`" in notes[0], "`priorityClasses`" in notes[0], notes[1]) == (True, True, "")
    [impact] = list_removed_protections(latest, earlier)
    assert "`tlsSecrets`" in impact.message


@pytest.mark.parametrize("after", [INGRESS, {"addons": {"reserves": True}, **TENANTS}])
def test_removing_a_tenant_or_the_ingress_addon_allows_no_tls_secrets(after):
    old, new = (replace(build_cluster(**fields), born_with_addons=True) for fields in (INGRESS | TENANTS, after))
    assert not [*list_removed_protections(old, new)]


@pytest.mark.parametrize(("plugin", "count"), [("none", 1), ("flannel", 0)])
def test_removing_the_only_cni_warns(plugin, count):
    without = build_cluster(network={"plugin": plugin})
    with_cni = replace(without, files={**without.files, "cni.yaml": "hostPath: {path: /etc/cni/net.d}"})
    assert len([*list_removed_protections(with_cni, without)]) == count
    assert not [*list_removed_protections(with_cni, with_cni), *list_removed_protections(without, without)]


def test_gaps_in_tenant_isolation_are_reported_when_they_open():
    limited = build_cluster(addons={"reserves": True}, **TENANTS)
    unlimited = build_cluster(**TENANTS)
    assert [len(list_tenant_notes(limited, new)) for new in (limited, unlimited)] == [0, 1]
    with_ingress = (build_cluster(**INGRESS, **tenants) for tenants in (TENANTS, TRUSTED_TENANTS))
    assert [len(list_tenant_notes(None, new)) for new in with_ingress] == [0, 1]
    assert list_tenant_notes(unlimited, unlimited) == list_tenant_notes(None, build_cluster()) == []


def build_with_file(flag, document):
    options = {"args": {flag: "/etc/kubernetes/files/kube-apiserver/own.yaml"}, "files": {"own.yaml": "source.yaml"}}
    text = document if isinstance(document, str) else yaml.safe_dump(document)
    return replace(build_cluster(components={"kube-apiserver": options}), files={"source.yaml": text})


def build_with_keys(**secrets):
    keys = [{"name": name, "secret": secret} for name, secret in secrets.items()]
    providers = [{"secretbox": {"keys": keys}}, {"identity": {}}]
    return build_with_file("encryption-provider-config", {"resources": [{"providers": providers}]})


def test_plan_warns_about_an_own_encryption_key_that_is_dropped_or_changed():
    old = build_with_keys(first="c2VjcmV0")
    assert not [*list_dropped_keys(old, build_with_keys(second="b3RoZXI=", first="c2VjcmV0"))]
    for new in (build_with_keys(first="b3RoZXI="), build_with_keys(second="c2VjcmV0"), build_cluster()):
        [impact] = list_dropped_keys(old, new)
        assert impact.kind is ImpactKind.DATA_STRANDED
        assert ("first" in impact.message, "c2VjcmV0" in impact.message) == (True, False)


@pytest.mark.parametrize(("prefix", "count"), [("", 1), ("sso:", 0)])
def test_own_oidc_groups_without_a_prefix_get_a_note(prefix, count):
    document = {"jwt": [{"claimMappings": {"groups": {"claim": "groups", "prefix": prefix}}}]}
    flags = {"args": {"oidc-groups-claim": "groups", "oidc-groups-prefix": prefix}}
    for cluster in (
        build_with_file("authentication-config", document),
        build_cluster(components={"kube-apiserver": flags}),
    ):
        assert len([*list_group_prefix_notes(cluster)]) == count


@pytest.mark.parametrize("text", ["", "[", "text", "jwt: [1]\nresources: [{providers: [{a: 1}]}]", "a: 2001-13-45"])
def test_malformed_own_file_is_left_to_the_api_server(text):
    assert not [*list_group_prefix_notes(build_with_file("authentication-config", text))]
    assert not [*list_dropped_keys(build_with_file("encryption-provider-config", text), build_cluster())]


@pytest.mark.parametrize("ending", ["---\n", "- providers: *shared\n"])
def test_dropped_key_is_found_in_any_valid_file(ending):
    text = "resources:\n- providers: &shared [{secretbox: {keys: [{name: first, secret: c2VjcmV0}]}}]\n"
    assert [*list_dropped_keys(build_with_file("encryption-provider-config", text + ending), build_cluster())]


@pytest.mark.parametrize("header", ["", "%YAML 1.3\n---\n"])
def test_nested_aliases_in_an_own_file_are_not_expanded(header):
    levels = "".join(f"x{level + 1}: &x{level + 1} [{f'*x{level}, ' * 10}]\n" for level in range(6))
    text = (
        f"x0: &x0 name\n{levels}resources: [{{providers: [{{secretbox: {{keys: [{{name: *x6, secret: eA==}}]}}}}]}}]\n"
    )
    assert not [*list_dropped_keys(build_with_file("encryption-provider-config", header + text), build_cluster())]
