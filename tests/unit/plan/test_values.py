"""Small planner functions: addresses, quorum, rendering, objects and the catalog."""

from __future__ import annotations

import json
from ipaddress import IPv4Network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fairlead_controller.model.spec_sections.network import Network
from fairlead_controller.plan import addresses, catalog
from fairlead_controller.plan.desired.addons.registry import ADDONS
from fairlead_controller.plan.desired.certificates import get_admin_subject
from fairlead_controller.plan.desired.components.registry import COMPONENTS
from fairlead_controller.plan.desired.rendering import deep_merge, render_flags
from fairlead_controller.plan.placement import quorum
from fairlead_controller.plan.status.api_endpoints import list_api_endpoints
from fairlead_testing.planner.world import World, build_cluster, build_converged_world, build_node


@given(st.integers(8, 24), st.integers(0, 4), st.data())
def test_pod_ranges_are_disjoint_and_inside_pod_cidr(prefix: int, bits: int, data: st.DataObject) -> None:
    pods = IPv4Network(("10.0.0.0", prefix))
    network = Network(pods=pods, node_prefix=min(28, max(16, prefix + bits)))
    count = addresses.count_pod_cidrs(network)
    first, second = data.draw(st.integers(0, count - 1)), data.draw(st.integers(0, count - 1))
    first_cidr, second_cidr = addresses.get_pod_cidr(network, first), addresses.get_pod_cidr(network, second)
    assert first_cidr.subnet_of(pods) or network.node_prefix < prefix
    assert first_cidr.overlaps(second_cidr) == (first == second)


def test_out_of_bounds_pod_range_index_is_rejected() -> None:
    with pytest.raises(ValueError, match="index 256"):
        addresses.get_pod_cidr(Network(), 256)


@given(st.sets(st.integers(0, 20)), st.integers(0, 5))
def test_lowest_free_indexes_are_allocated(taken: set[int], count: int) -> None:
    indexes = addresses.find_lowest_free_indexes(taken, count)
    assert len(indexes) == count
    assert not taken & set(indexes)
    assert all(number in taken or number in indexes for number in range(max(indexes, default=-1) + 1))


def test_apiserver_and_dns_services_have_fixed_addresses() -> None:
    assert str(addresses.get_apiserver_service_ip(Network())) == "10.96.0.1"
    assert str(addresses.get_dns_service_ip(Network())) == "10.96.0.10"


@pytest.mark.parametrize(
    ("endpoint", "url"),
    [
        ("", "https://172.30.0.11:6443"),
        ("api.example.com", "https://api.example.com:6443"),
        ("10.0.0.9:443", "https://10.0.0.9:443"),
    ],
)
def test_api_endpoint_is_covered_by_serving_certificate(endpoint: str, url: str) -> None:
    world = World((build_node(),), build_cluster(endpoint=endpoint))
    world.run()
    assert list_api_endpoints(world.snapshot())[0].server == url
    (serving,) = [
        certificate
        for certificate in world.assignments["id-lab-1"].certificates
        if certificate.common_name == "kube-apiserver"
    ]
    host = addresses.split_endpoint(endpoint)[0] or "172.30.0.11"
    assert host in (*serving.dns_names, *serving.ip_addresses), "the certificate is valid for the host"


@given(st.integers(1, 9))
def test_any_two_majorities_share_a_member(members: int) -> None:
    assert 2 * quorum.compute_quorum(members) > members
    assert 2 * (quorum.compute_quorum(members) - 1) <= members


@pytest.mark.parametrize(
    ("component", "control_planes", "outage"),
    [("etcd", 1, True), ("etcd", 2, True), ("etcd", 3, False), ("kube-apiserver", 1, True),
     ("kube-apiserver", 3, False), ("kubelet", 1, False)],
)  # fmt: skip
def test_outage_depends_on_component_and_control_plane_count(component: str, control_planes: int, outage: bool) -> None:
    assert quorum.restart_causes_outage(component, control_planes) is outage


def test_kubeconfig_subject_names_the_user() -> None:
    assert get_admin_subject("ann") == ("fairlead:ann", "fairlead:cluster-admins")


def test_user_flags_override_defaults_and_come_last() -> None:
    assert render_flags({"a": "1", "b": "2"}, {"z": "9", "b": "3", "c": "4"}) == ("--a=1", "--b=3", "--c=4", "--z=9")


def test_maps_are_merged_and_everything_else_is_replaced() -> None:
    defaults = {"a": {"x": 1, "y": {"p": 1}}, "list": [1, 2], "kept": 0}
    overrides = {"a": {"y": {"q": 2}, "x": {"now": "a map"}}, "list": [3]}
    assert deep_merge(defaults, overrides) == {
        "a": {"x": {"now": "a map"}, "y": {"p": 1, "q": 2}},
        "list": [3],
        "kept": 0,
    }
    assert defaults["a"] == {"x": 1, "y": {"p": 1}}, "the defaults are not modified"


def test_every_component_has_an_image_a_place_in_each_order_and_a_builder() -> None:
    components = set(catalog.CONTROL_PLANE + catalog.NODE_COMPONENTS + catalog.VIP_COMPONENTS) | {
        catalog.NETWORK_POLICIES
    }
    assert set(catalog.REPLACEMENT_ORDER) == set(catalog.REMOVAL_ORDER) == set(COMPONENTS) == components
    for release in catalog.RELEASES.values():
        assert set(release.images) == components | {
            catalog.PAUSE,
            catalog.HELM,
            catalog.RESTIC,
            *(name for addon in ADDONS.values() for name in addon.images),
        }


def test_an_unknown_release_is_refused_with_the_known_ones() -> None:
    with pytest.raises(catalog.UnknownKubernetesRelease, match=r"v9\.9\.9.*v1\.37\.2"):
        catalog.get_kubernetes_release("v9.9.9")


def test_node_object_is_patched_never_created() -> None:
    objects = {spec.name: spec for spec in build_converged_world().assignments["id-lab-1"].objects}
    patch = objects["patch/node/lab-1"]
    assert patch.path == "/api/v1/nodes/lab-1"
    role = "node-role.kubernetes.io/control-plane"
    no_taint = {"key": role, "effect": "NoSchedule", "$patch": "delete"}
    assert json.loads(patch.manifest) == {
        "metadata": {"labels": {role: ""}},
        "spec": {"podCIDR": "10.244.0.0/24", "podCIDRs": ["10.244.0.0/24"], "taints": [no_taint]},
    }
    assert not [name for name, spec in objects.items() if "/nodes/" in spec.path and not name.startswith("patch/")]


def test_object_names_and_paths_match_their_manifests() -> None:
    for spec in build_converged_world().assignments["id-lab-1"].objects:
        if not spec.name.startswith(("patch/", "etcd/")):
            metadata = json.loads(spec.manifest)["metadata"]
            assert spec.path.endswith(f"/{metadata['name']}")
            parts = (json.loads(spec.manifest)["kind"].lower(), metadata.get("namespace"), metadata["name"])
            assert spec.name == "/".join(part for part in parts if part)


def test_dns_service_routes_to_local_node() -> None:
    world = World((build_node(1), build_node(2)), build_cluster(workers={}))
    world.run()
    objects = {spec.name: json.loads(spec.manifest) for spec in world.assignments["id-lab-1"].objects}
    service = objects["service/kube-system/kube-dns"]["spec"]
    assert service["clusterIP"] == "10.96.0.10"
    assert service["internalTrafficPolicy"] == "Local"
    for number in (1, 2):
        (endpoint,) = objects[f"endpointslice/kube-system/kube-dns-lab-{number}"]["endpoints"]
        assert (endpoint["nodeName"], endpoint["addresses"]) == (f"lab-{number}", [f"172.30.0.{10 + number}"])
