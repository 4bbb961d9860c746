"""Finds newer patches with stand-ins for the Go module proxy and for registries, on the loopback interface."""

import base64
import json
import threading
from urllib.parse import parse_qs, urlsplit

import pytest

from fairlead_cli.builder.upstream import tag_listing
from fairlead_cli.update.published import TOTAL_SECONDS, find_published_patches
from fairlead_testing.images.module_proxy import publish_versions, use_module_proxy
from fairlead_testing.images.upstream_server import run_upstream_server
from fairlead_wire.errors import Unreachable
from fairlead_wire.images.patch_listing import MAX_LIST_BYTES, PatchListing, list_module_versions, list_patches
from fairlead_wire.util.parallel_lookups import run_lookups

RUNC = "github.com/opencontainers/runc"
VERSIONS = {"runc": "1.5.3", "flannel": "0.28.0", "kubernetes": "1.37.2", "etcd": "3.7.3", "metallb": "0.16.2"}
FLANNEL = "ghcr.io/flannel-io/flannel"


@pytest.fixture
def server(tmp_path, monkeypatch):
    with run_upstream_server(tmp_path / "served") as running:
        use_module_proxy(monkeypatch, running.url)
        for name, value in running.environment.items():
            monkeypatch.setenv(name, value)
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
        yield running


def test_only_final_versions_are_listed(server):
    pseudo = "1.5.5-0.20261201000000-abcdefabcdef"
    publish_versions(server, "runc", "1.5.10", "1.6.0-rc.1", pseudo, "2.0.0+incompatible", "1.5.4 2026-12-17T00:00:00Z")
    assert list_module_versions(RUNC) == ["1.5.4", "1.5.10"]


def test_patches_stay_in_their_series_and_a_failure_hides_no_other_program(server):
    publish_versions(server, "runc", "1.5.2", "1.5.10", "1.5.3", "1.5.4", "1.6.0", "1.5.11-rc.1")
    publish_versions(server, "flannel", "0.28.0")
    publish_versions(server, "kubernetes", "1.37.3", "1.38.0")
    listing = list_patches(VERSIONS)
    assert listing.newer == {"runc": ("1.5.10", "1.5.4"), "kubernetes": ("1.37.3",)}
    assert set(listing.failures) == {"etcd", "metallb"}


@pytest.mark.parametrize(
    "response",
    [
        (200, {}, b"<html>\nv1.5.4\n</html>"),
        (200, {}, b""),
        (200, {"Content-Length": "100"}, b"v1.5.4\n"),
        (200, {}, b"v1.5.4\n" * (MAX_LIST_BYTES // 7 + 1)),
        (410, {}, b"gone"),
        (429, {"Retry-After": "3600"}, b""),
        (429, {}, b""),
    ],
    ids=["page", "empty", "truncated", "large", "gone", "long-limit", "limit"],
)
def test_a_response_without_a_complete_list_is_a_failure(server, response):
    server.intercept = lambda request: response
    with pytest.raises(Unreachable):
        list_module_versions(RUNC)
    assert len(server.requests) == 1


@pytest.mark.parametrize(("limited", "newer"), [(1, {"runc": ("1.5.4",)}), (2, {})])
def test_a_short_rate_limit_is_awaited_once(server, limited, newer):
    publish_versions(server, "runc", "1.5.4")
    server.intercept = lambda request: (429, {"Retry-After": "0"}, b"") if len(server.requests) <= limited else None
    assert list_patches({"runc": "1.5.3"}).newer == newer


def test_proxies_are_tried_in_order_until_a_keyword(server, monkeypatch):
    server.serve("/example.com/!shop/@v/list", b"v1.0.0\n")
    use_module_proxy(monkeypatch, f"{server.url}/empty", server.url)
    assert list_module_versions("example.com/Shop") == ["1.0.0"]
    use_module_proxy(monkeypatch, "off", server.url)
    with pytest.raises(Unreachable):
        list_module_versions("example.com/Shop")


def test_credentials_are_sent_but_never_reported(server, monkeypatch):
    logins = []
    server.intercept = lambda request: logins.append(request.headers["Authorization"])
    use_module_proxy(monkeypatch, *(server.url.replace("//", f"//robot:{word}@") for word in ("hunter2", "hunter2/x")))
    assert "hunter2" not in list_patches({"runc": "1.5.3"}).failures["runc"]
    assert logins == [f"Basic {base64.b64encode(b'robot:hunter2').decode()}"]


def test_a_hanging_lookup_is_abandoned():
    release = threading.Event()
    try:
        late = Unreachable("Late.")
        assert run_lookups({"runc": release.wait}, 0, late) == ({}, {"runc": late})
    finally:
        release.set()


def serve_tags(server, repositories, limited=0, retry_after="0"):
    """Serve tags as the OCI distribution specification describes, two on a page, after Docker's token exchange."""
    limits = iter(range(limited))

    def respond(request):
        url = urlsplit(request.path)
        if url.path == "/token":
            return 200, {}, b'{"token": "anonymous"}'
        if not url.path.startswith("/v2/"):
            return None
        if request.headers["Authorization"] != "Bearer anonymous":
            return 401, {"WWW-Authenticate": f'Bearer realm="{server.url}/token",service="registry"'}, b""
        if next(limits, None) is not None:
            return 429, {"Retry-After": retry_after}, b'{"errors": [{"code": "TOOMANYREQUESTS"}]}'
        name = url.path.removeprefix("/v2/").removesuffix("/tags/list")
        if name not in repositories:
            return 404, {}, b'{"errors": [{"code": "NAME_UNKNOWN"}]}'
        last = parse_qs(url.query).get("last", [""])[0]
        tags = [tag for tag in sorted(repositories[name]) if tag > last]
        links = {"Link": f'<{url.path}?n=2&last={tags[1]}>; rel="next"'} if len(tags) > 2 else {}
        return 200, links, json.dumps({"name": name, "tags": tags[:2]}).encode()

    server.intercept = respond


def test_a_patch_needs_all_its_upstream_images(server):
    control_plane = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
    repositories = {f"registry.k8s.io/{name}": ["v1.37.3", "v1.37.4"] for name in control_plane} | {
        "registry.k8s.io/kube-proxy": ["v1.37.3"],
        "registry.k8s.io/etcd": ["3.7.4-0"],
        FLANNEL: ["0.28", "latest", "v0.27.0", "v0.28.0", "v0.28.1", "v0.28.2", "v0.28.3-rc1"],
        "quay.io/metallb/controller": ["v0.16.3"],
        "quay.io/metallb/speaker": [],
    }
    serve_tags(server, repositories)
    for patch in ("v1.37.3", "v1.37.4"):
        for name in ("kubernetes-node-linux-amd64.tar.gz", "bin/linux/amd64/kubectl"):
            server.publish_file(f"https://dl.k8s.io/release/{patch}/{name}", b"")
    published = {"kubernetes": ("1.37.3",), "flannel": ("0.28.2", "0.28.1"), "etcd": ("3.7.4",), "restic": ("0.18.2",)}
    tagged = {"kubernetes": ("1.37.4", "1.37.3"), "flannel": ("0.28.3", "0.28.2", "0.28.1"), "metallb": ("0.16.3",)}
    listing = PatchListing(published | tagged, {"helm": "Failed."})
    assert find_published_patches(listing, VERSIONS) == PatchListing(published, {"helm": "Failed."})


def test_a_patch_needs_its_released_files_and_a_failing_site_is_named(server):
    server.publish_file(f"https://{RUNC}/releases/download/v1.5.4/runc.amd64", b"", "runc.sha256sum")
    server.serve("/get.helm.sh/helm-v4.3.4-linux-arm64.tar.gz.sha256", b"0" * 64 + b"\n")
    server.statuses["/github.com/containerd/"] = 429
    tagged = {"runc": ("1.5.5", "1.5.4"), "helm": ("4.3.5", "4.3.4"), "containerd": ("2.4.4",)}
    result = find_published_patches(PatchListing(tagged), VERSIONS)
    assert (result.newer, set(result.failures)) == ({"runc": ("1.5.4",), "helm": ("4.3.4",)}, {"containerd"})


def test_a_full_page_without_a_link_is_continued(server, monkeypatch):
    monkeypatch.setattr(tag_listing, "PAGE_SIZE", 2)
    server.serve(f"/v2/{FLANNEL}/tags/list?n=2", b'{"tags": ["latest", "v0.28.0"]}')
    server.serve(f"/v2/{FLANNEL}/tags/list?n=2&last=v0.28.0", b'{"tags": ["v0.28.1"]}')
    assert list_flannel_failures() == []


def test_a_redirect_may_drop_the_query_as_on_registry_k8s_io(server, monkeypatch):
    monkeypatch.setattr(tag_listing, "PAGE_SIZE", 2)
    backend = "/v2/backend/etcd/tags/list?rid=1"
    server.serve(backend, b'{"tags": ["3.7.4-0", "v3.7.4"]}')
    server.intercept = lambda request: None if request.path == backend else (307, {"Location": backend}, b"")
    result = find_published_patches(PatchListing({"etcd": ("3.7.5", "3.7.4")}), VERSIONS)
    assert result == PatchListing({"etcd": ("3.7.4",)})


def test_a_failing_registry_drops_only_its_program(server):
    serve_tags(server, {FLANNEL: ["v0.28.1"]})
    result = find_published_patches(PatchListing({"flannel": ("0.28.1",), "etcd": ("3.7.4",)}), VERSIONS)
    assert (result.newer, set(result.failures)) == ({"flannel": ("0.28.1",)}, {"etcd"})


def list_flannel_failures(seconds=0.0):
    result = find_published_patches(PatchListing({"flannel": ("0.28.1",)}, seconds=seconds), VERSIONS)
    assert bool(result.newer) != bool(result.failures)
    return list(result.failures)


@pytest.mark.parametrize(("limited", "wait", "failures"), [(1, "0", []), (2, "0", ["flannel"]), (1, "60", ["flannel"])])
def test_a_registry_gets_one_short_wait(server, limited, wait, failures):
    serve_tags(server, {FLANNEL: ["v0.28.1"]}, limited, wait)
    assert list_flannel_failures() == failures


@pytest.mark.parametrize("body", [b"<html>", b"[]", b'{"tags": "v0.28.1"}', b'{"tags": [[]]}'])
def test_an_invalid_tag_list_is_a_failure(server, body):
    server.intercept = lambda request: (200, {}, body)
    assert list_flannel_failures() == ["flannel"]


def test_paging_is_bounded_and_stays_in_the_repository(server, monkeypatch):
    monkeypatch.setattr(tag_listing, "MAX_PAGES", 3)
    server.intercept = lambda request: (200, {"Link": "</v2/other/tags/list?last=a>; rel=next"}, b'{"tags": null}')
    assert list_flannel_failures() == ["flannel"]
    assert server.requests[1:] == [f"/v2/{FLANNEL}/tags/list?last=a"] * 2


def test_the_registries_get_only_the_time_that_the_listing_left(server, monkeypatch):
    release = threading.Event()
    monkeypatch.setattr(tag_listing.TagListClient, "find_tags", lambda self, wanted: release.wait(5) and wanted)
    try:
        assert list_flannel_failures(TOTAL_SECONDS) == ["flannel"]
    finally:
        release.set()
