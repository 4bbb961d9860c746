"""Exports a cluster's spec, files, CAs and keys in a form that works without the controller."""

from __future__ import annotations

import asyncio
import base64
import re
from collections.abc import Iterator, Mapping
from posixpath import basename
from typing import Any

import yaml

from fairlead_controller.api import mutations
from fairlead_controller.api.actions.cluster_lookup import read_cluster
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.security.keys import KeyName, KeyRing
from fairlead_controller.pki.key_rings import read_rings
from fairlead_controller.plan.desired.addons.manifests import list_manifest_files
from fairlead_controller.plan.desired.helm_releases import read_chart
from fairlead_controller.spec.documents import set_field
from fairlead_controller.spec.inherited_protections import find_inherited_protections, has_unlimited_tenants
from fairlead_controller.store.port import Repositories
from fairlead_wire.kubernetes.helm_releases import CHART_FILE_PREFIX, RELEASE_FILE_PREFIX
from fairlead_wire.kubernetes.spec_yaml import load_spec_document

_KUBEADM_PATHS = {
    KeyName.CLUSTER: "pki/ca",
    KeyName.FRONT_PROXY: "pki/front-proxy-ca",
    KeyName.ETCD: "pki/etcd/ca",
    KeyName.SERVICE_ACCOUNT: "pki/sa",
}


async def export_cluster(deps: ApiDependencies, name: str) -> dict[str, bytes]:
    """Record the export as an event, and return its files by relative path. Raises `Missing`."""
    now = deps.clock.now()

    def read_and_record(repositories: Repositories) -> tuple[Cluster, str, Mapping[KeyName, KeyRing]]:
        cluster = read_cluster(repositories, name)
        revision = repositories.clusters.get_revision(name)
        assert revision is not None
        message = f"Exported the spec, the CAs and the private keys of cluster {name}."
        mutations.record_event(repositories, now, "cluster-exported", message, name)
        return cluster, revision.spec_yaml, read_rings(repositories, name)

    cluster, spec_yaml, rings = await mutations.commit_change(deps, read_and_record)
    return await asyncio.to_thread(_render_spec_files, cluster, spec_yaml) | dict(_list_key_files(rings))


def _render_spec_files(cluster: Cluster, spec_yaml: str) -> dict[str, bytes]:
    """Return a self-contained spec with its files.

    The files get new paths, because the submitted paths can be absolute or contain `..`. Charts in `manifests`
    become plain manifests, because only their rendered objects are stored.
    """
    config = cluster.spec.spec
    may_inherit = config.security is not None or config.addons.network_policies is not None
    if not cluster.files and not may_inherit and not has_unlimited_tenants(config):
        return {"cluster.yaml": spec_yaml.encode()}
    inherited = find_inherited_protections(spec_yaml, config)
    if not cluster.files and not inherited:
        return {"cluster.yaml": spec_yaml.encode()}
    document = load_spec_document(spec_yaml).content
    spec = document["spec"]
    for field_path, value in inherited.items():
        set_field(spec, field_path, value)
    manifests = set(list_manifest_files(config, cluster.files))
    paths = _choose_export_paths(cluster, manifests)
    if manifests:
        spec["manifests"] = ["manifests"]
    _rewrite_file_references(spec, cluster, paths)
    files = {new_path: cluster.files[path].encode() for path, new_path in paths.items()}
    if config.charts:
        spec["charts"] = []  # A new cluster with the charts would run their install hooks before the restore.
        files["cluster.before-restore.yaml"] = _dump_spec(document)
        spec["charts"], chart_files = _export_charts(cluster)
        files |= chart_files
    return files | {"cluster.yaml": _dump_spec(document), "cluster.original.yaml": spec_yaml.encode()}


def _choose_export_paths(cluster: Cluster, manifests: set[str]) -> dict[str, str]:
    """Return the path in the export of each submitted file, except those of charts."""
    own_paths = (path for path in cluster.files if not path.startswith((CHART_FILE_PREFIX, RELEASE_FILE_PREFIX)))
    paths = {}
    for number, path in enumerate(sorted(own_paths), 1):  # the numbers keep names unique and manifests in order
        name = f"{number:04}-{re.sub('[^A-Za-z0-9._-]', '-', basename(path))[-100:]}"
        paths[path] = f"manifests/{name.removesuffix('.json')}.json" if path in manifests else f"files/{name}"
    return paths


def _rewrite_file_references(spec: Any, cluster: Cluster, paths: dict[str, str]) -> None:
    """Point the DNS zones and component files of a YAML spec to their new paths."""
    config = cluster.spec.spec
    if config.dns.zones:
        spec["dns"]["zones"] = {zone: paths[path] for zone, path in config.dns.zones.items()}
    pools = ((spec["pools"][name], pool.components) for name, pool in config.pools.items())
    for section, components in ((spec, config.components), *pools):
        for component, options in components.items():
            if options.files:
                section["components"][component]["files"] = {key: paths[path] for key, path in options.files.items()}


def _dump_spec(document: Any) -> bytes:
    return yaml.safe_dump(document, sort_keys=False).encode()


def _export_charts(cluster: Cluster) -> tuple[list[dict[str, Any]], dict[str, bytes]]:
    """Return the entries of `spec.charts` with local paths, and their files. Each release keeps its digest."""
    entries = []
    files: dict[str, bytes] = {}
    for entry in cluster.spec.spec.charts:
        chart = read_chart(cluster.files, entry.key)
        directory = f"charts/{entry.key}"
        archive = f"{directory}/chart.tgz"
        values = {f"{directory}/values-{number}.yaml": text.encode() for number, text in enumerate(chart.values, 1)}
        files |= {archive: base64.b64decode(chart.archive), **values}
        local = entry.model_copy(update={"chart": archive, "repo": "", "version": "", "values_files": tuple(values)})
        entries.append(local.model_dump(mode="json", by_alias=True, exclude_defaults=True))
    return entries, files


def _list_key_files(rings: Mapping[KeyName, KeyRing]) -> Iterator[tuple[str, bytes]]:
    """Yield each trusted version. A CA's versions have separate files, because a signer rejects a bundle."""
    for name, path in _KUBEADM_PATHS.items():
        ring = rings[name]
        for suffix, version in (("", ring.active), (".next", ring.next), (".previous", ring.previous)):
            if version is not None:
                yield f"{path}{suffix}.key", version.secret
                yield (f"{path}{suffix}.crt", version.public) if name.is_ca else (f"{path}.pub", ring.bundle)
