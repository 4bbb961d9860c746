"""Builds Helm's command lines for one release, runs them, and interprets their errors.

Conflicts of server-side apply are forced. Otherwise, one `kubectl edit` would block every upgrade.
"""

from __future__ import annotations

import asyncio
import base64
import io
import json
import re
import tarfile
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from fairlead_agent.effects import HostFailure
from fairlead_agent.helm_releases.api import HelmReleaseError
from fairlead_agent.helm_releases.container import HelmProgram
from fairlead_agent.helm_releases.decide import MAX_HISTORY
from fairlead_agent.helm_releases.manifests import ChartObject, parse_objects
from fairlead_agent.helm_releases.records import HelmRecord
from fairlead_agent.timeouts import timeout_unless_overloaded
from fairlead_wire.kubernetes.helm_releases import HelmReleaseAction, HelmReleaseRequest

RENDER_TIMEOUT_SECONDS = 120
_ARCHIVE, _KUBECONFIG = "chart.tgz", "kubeconfig"
_TEMPLATE_PATH = re.compile(r"[^/]+/(charts/[^/]+/)*templates/")
_CRD_PATH = re.compile(r"[^/]+/(charts/[^/]+/)*crds/")
_PACKED_SUBCHART_PATH = re.compile(r"[^/]+/(charts/[^/]+/)*charts/[^/._][^/]*\.tgz$")
_CONNECTION_ERROR = re.compile(
    r'cluster unreachable|"https://127\.0\.0\.1:\d+/[^"]*": (?!context deadline)|etcdserver: (?!request is too large)|'
    r'User "system:serviceaccount:kube-system:fairlead-helm-\w+" cannot |provide credentials|: Unauthorized|'
    r"apiserver is shutting down|unexpected error when reading response body"
)
"""Matches the errors of a Helm that has lost the API server or its access. They say nothing about the chart."""
_INFO_LINE = re.compile(r"^level=INFO .*", re.MULTILINE)
"""Matches the lines in which Helm copies the log of a hook that has `helm.sh/hook-output-log-policy`."""
_CHART_ERROR = re.compile(r"(failed calling|admission|conversion) webhook .*|execution error at .*")
"""Matches the rest of an error that a webhook or a template has caused, and that can look like a connection error."""


@dataclass(frozen=True)
class Command:
    """A Helm command that changes a release.

    `revision` is the target of a rollback. With `takes_over`, Helm adopts objects that it has not created.
    `forces_conflicts` requires a release that uses server-side apply. `creates_namespace` would remove the labels and
    annotations that a chart has set on an existing namespace. With `keeps_history`, an uninstallation leaves the
    release's revisions. Without `may_wait`, Helm waits only for hooks, whatever the release specifies.
    """

    action: HelmReleaseAction
    revision: int = 0
    runs_hooks: bool = True
    takes_over: bool = False
    forces_conflicts: bool = True
    creates_namespace: bool = False
    keeps_history: bool = False
    may_wait: bool = True


@dataclass(frozen=True)
class ApiAccess:
    """The URL of the local API server, its CAs in PEM, and Helm's entry for `users` in a kubeconfig."""

    server: str
    ca: bytes
    user: Mapping[str, str] = field(repr=False)

    def build_kubeconfig(self) -> bytes:
        cluster = {"server": self.server, "certificate-authority-data": base64.b64encode(self.ca).decode()}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "local", "cluster": cluster}],
            "users": [{"name": "helm", "user": self.user}],
            "contexts": [{"name": "local", "context": {"cluster": "local", "user": "helm"}}],
            "current-context": "local",
        }
        return json.dumps(config).encode()


@dataclass(frozen=True)
class Helm:
    """Helm for one release. The methods raise `HelmReleaseError`, or `HostFailure` if Helm was interrupted."""

    program: HelmProgram
    request: HelmReleaseRequest
    access: ApiAccess

    async def execute(self, command: Command) -> None:
        """Change the release. Helm limits each hook and the wait for the workloads, and the caller the total time."""
        await self._run(self._build_arguments(command), self._archive)

    async def render(self, command: Command) -> HelmRecord:
        """Return the revision that an installation or upgrade would create, without changing anything."""
        arguments = [*self._build_arguments(command), "--dry-run=server", "--output=json"]
        output = await self._run_briefly(arguments, self._archive)
        return HelmRecord(await asyncio.to_thread(json.loads, output))

    async def list_crd_files(self, kubernetes_version: str) -> list[ChartObject]:
        """Return the objects in the `crds` directories of the chart and of its enabled subcharts."""
        try:
            archive, has_crds = await asyncio.to_thread(_remove_templates, self._archive)
        except (tarfile.TarError, OSError, EOFError, zlib.error):
            raise HelmReleaseError("the chart has a damaged subchart. Run `helm dependency update`") from None
        if not has_crds:
            return []
        release = self.request.release
        options = (*self._value_flags, "--include-crds", f"--kube-version={kubernetes_version}")
        arguments = ["template", release.name, _ARCHIVE, *options]
        return await asyncio.to_thread(parse_objects, await self._run_briefly(arguments, archive), release.namespace)

    @property
    def _archive(self) -> bytes:
        return base64.b64decode(self.request.chart.archive)

    @property
    def _values_files(self) -> dict[str, bytes]:
        return {f"values-{number}.yaml": text.encode() for number, text in enumerate(self.request.chart.values, 1)}

    @property
    def _value_flags(self) -> list[str]:
        return [f"--values={name}" for name in self._values_files]

    def _build_arguments(self, command: Command) -> list[str]:
        release, history = self.request.release, f"--history-max={MAX_HISTORY}"
        chart = [_ARCHIVE, *self._value_flags, "--hide-notes"]
        specific = {
            HelmReleaseAction.INSTALL: [*chart, "--replace", "--skip-crds"],
            # Without the reset, an entry that has no values files would keep the previous values.
            HelmReleaseAction.UPGRADE: [*chart, history, "--reset-values"],
            HelmReleaseAction.ROLLBACK: [str(command.revision), history],
            HelmReleaseAction.UNINSTALL: [],
        }[command.action]
        switches = {
            "--wait": release.waits and command.may_wait,
            "--create-namespace": command.creates_namespace,
            "--keep-history": command.keeps_history,
            "--no-hooks": not command.runs_hooks,
            "--take-ownership": command.takes_over
            and command.action in (HelmReleaseAction.INSTALL, HelmReleaseAction.UPGRADE),
            "--force-conflicts": command.forces_conflicts and command.action is not HelmReleaseAction.UNINSTALL,
        }
        flags = (flag for flag, is_set in switches.items() if is_set)
        return [command.action.value, release.name, *specific, f"--timeout={release.timeout_seconds}s", *flags]

    async def _run_briefly(self, arguments: Sequence[str], archive: bytes) -> str:
        try:
            async with timeout_unless_overloaded(RENDER_TIMEOUT_SECONDS):
                return await self._run(arguments, archive)
        except TimeoutError:
            raise HostFailure(f"Helm did not render the chart within {RENDER_TIMEOUT_SECONDS} seconds") from None

    async def _run(self, arguments: Sequence[str], archive: bytes) -> str:
        files = {_ARCHIVE: archive, _KUBECONFIG: self.access.build_kubeconfig(), **self._values_files}
        options = (f"--namespace={self.request.release.namespace}", f"--kubeconfig={_KUBECONFIG}")
        result = await self.program.run(self.request.image, [*arguments, *options], files)
        if not result.code:
            return result.output
        error = _extract_error(result.error)
        if is_connection_error(error):
            raise HostFailure("Helm lost its connection to the API server")
        raise HelmReleaseError(error or f"Helm exited with code {result.code}")


def is_connection_error(error: str) -> bool:
    """Return whether Helm has failed only because it lost the API server or its access."""
    return bool(_CONNECTION_ERROR.search(_CHART_ERROR.sub("", error)))


def _extract_error(log: str) -> str:
    """Return Helm's final error in one line, without the warnings before it."""
    log = _INFO_LINE.sub("", log)
    error = re.split(r"^Error: (?:(?:INSTALLATION|UPGRADE) FAILED: )?", log, maxsplit=1, flags=re.MULTILINE)[-1]
    return " ".join(error.partition("\nUse --debug")[0].split())


def _remove_templates(archive: bytes) -> tuple[bytes, bool]:
    """Return a chart's archive without its templates, and whether it has a `crds` directory.

    Helm then prints only those directories, and no template can fail because the CRDs are still missing or outdated.
    """
    result, has_crds = io.BytesIO(), False
    with (
        tarfile.open(fileobj=io.BytesIO(archive), mode="r:gz") as source,
        tarfile.open(fileobj=result, mode="w:gz", compresslevel=1) as target,
    ):
        for member in source:
            file = source.extractfile(member) if member.isfile() else None
            if file is None or _TEMPLATE_PATH.match(member.name):
                continue
            content, is_crd_source = file.read(), bool(_CRD_PATH.match(member.name))
            if _PACKED_SUBCHART_PATH.match(member.name):
                content, is_crd_source = _remove_templates(content)
            has_crds |= is_crd_source
            copy = tarfile.TarInfo(member.name)
            copy.size = len(content)
            target.addfile(copy, io.BytesIO(content))
    return result.getvalue(), has_crds
