"""Runs the agent's `HelmReleaseReconciler` for one release, with a real API server and the Helm program of our image.

The cluster has no controllers and no kubelets. Pods never start, and no garbage collector deletes dependents.
"""

import asyncio
import base64
import json
import secrets
import tempfile
import time
from contextlib import asynccontextmanager, closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from subprocess import PIPE

from fairlead_agent.components.http_calls import HttpCalls
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.helm_releases.api import ObjectLocator
from fairlead_agent.helm_releases.container import HelmResult
from fairlead_agent.helm_releases.helm import ApiAccess
from fairlead_agent.helm_releases.reconciler import AgentCredentials, HelmReleaseReconciler
from fairlead_agent.helm_releases.store import HelmReleaseStore
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_testing.lab.plain_control_plane import run_empty_control_plane
from fairlead_testing.programs import extract_program
from fairlead_wire.kubernetes.helm_releases import Chart, HelmRelease, HelmReleaseRequest, build_helm_release_spec
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.util.atomic_files import write_private

KUBERNETES = "v1.37.2"
TIMEOUT_SECONDS = 90
REMOVAL = Chart()
"""The chart of an entry that was removed from the spec."""


@dataclass(frozen=True)
class ApiServer:
    """The address of an API server, with an admin's credentials."""

    endpoint: Endpoint
    credentials: AgentCredentials


@contextmanager
def run_api_server(directory):
    """Provide an `ApiServer` without the admission plugins that need a controller."""
    flag = "--disable-admission-plugins=ServiceAccount,StorageObjectInUseProtection"
    with run_empty_control_plane(KUBERNETES, directory, flag) as pool:
        ca, certificate, key = (directory / name for name in ("pki/ca.crt", "admin.crt", "admin.key"))
        contents = (path.read_bytes() for path in (ca, certificate, key))
        endpoint = Endpoint("127.0.0.1", pool.port, ca=str(ca), certificate=str(certificate))
        yield ApiServer(endpoint, AgentCredentials(endpoint.build_url(""), *contents))


class SubprocessHelm:
    """Implements `HelmProgram` without a container. It records the commands that change a release, and their tokens."""

    def __init__(self):
        self._binary = extract_program("helm", "usr/local/bin/helm")
        self.commands, self.tokens = [], []

    async def prepare(self, image):
        pass

    async def run(self, image, arguments, files):
        if arguments[0] != "template" and "--dry-run=server" not in arguments:
            self.commands.append(arguments[0])
            self.tokens.append(json.loads(files["kubeconfig"])["users"][0]["user"].get("token"))
        with tempfile.TemporaryDirectory() as directory:
            for name, content in files.items():
                write_private(Path(directory, name), content)
            process = await asyncio.create_subprocess_exec(
                self._binary, *arguments, cwd=directory, env={"HOME": directory}, stdout=PIPE, stderr=PIPE
            )
            try:
                output, error = await process.communicate()
            except asyncio.CancelledError:
                process.kill()
                await process.communicate()
                raise
        return HelmResult(process.returncode, output.decode(), error.decode())


class ReleaseBench:
    """The release "app" in its own namespace. `group` is an API group for its CRDs."""

    def __init__(self, server, api):
        self.server, self.api, self.helm = server, api, SubprocessHelm()
        self.namespace = f"test-{secrets.token_hex(4)}"
        self.group = f"{self.namespace}.example.com"
        self.release = HelmRelease(self.namespace, "app", waits=False, timeout_seconds=TIMEOUT_SECONDS)
        self._spec = None
        self.reconciler = self.create_reconciler("first")

    def create_reconciler(self, node):
        """Return the reconciler of another control plane node."""

        def get_assignment():
            return Assignment(node=node, objects=(self._spec,))

        return HelmReleaseReconciler(self.api, self.helm, lambda: self.server.credentials, get_assignment, time.time)

    def assign(self, chart, is_undo=False, hooks=""):
        """Assign a new change, as the controller does when it accepts a revision."""
        old = self.release
        earlier_ids = (old.change_id, *old.earlier_ids) if old.change_id else ()
        change = replace(old, change_id=secrets.token_hex(5), earlier_ids=earlier_ids, digest=chart.digest)
        self.release = replace(change, revision=old.revision + 1, is_undo=is_undo, hooks=hooks)
        self.reassign(chart)

    def reassign(self, chart):
        """Assign the current settings of the release without a new change."""
        self._spec = build_helm_release_spec(HelmReleaseRequest(self.release, chart, "helm"))

    async def preview(self, chart, **options):
        """Assign a change, and return its preview. `finish` then performs the change."""
        self.assign(chart, **options)
        return await self.reconciler.preview(self._spec.manifest, False)

    async def reconcile(self):
        """Return the agent's current report. This starts Helm if the change is pending."""
        return await self.reconciler.apply(self._spec)

    async def finish(self):
        """Return the agent's report once the assigned change has succeeded or failed."""

        async def find_final_result():
            result = await self.reconcile()
            return None if result.retry else result

        return await wait_for(find_final_result)

    async def try_apply(self, chart, **options):
        self.assign(chart, **options)
        return await self.finish()

    async def apply(self, chart, **options):
        """Perform a change, and assert that it succeeds."""
        result = await self.try_apply(chart, **options)
        assert result.applied, result.message

    async def preview_and_apply(self, chart, **options):
        """Perform a change and return its preview. Assert that Helm runs the command that the preview names."""
        preview, count = await self.preview(chart, **options), len(self.helm.commands)
        assert (preview.error, preview.refusals) == ("", ())
        result = await self.finish()
        assert result.applied, result.message
        assert (self.helm.commands[count:] or ["none"]) == [preview.action]
        return preview

    async def install_as_user(self, chart, *flags):
        """Install the release with plain Helm."""
        credentials = self.server.credentials
        user = {"client-certificate": "admin.crt", "client-key": "admin.key"}
        files = {
            "kubeconfig": ApiAccess(credentials.server, credentials.ca, user).build_kubeconfig(),
            "admin.crt": credentials.certificate,
            "admin.key": credentials.key,
            "chart.tgz": base64.b64decode(chart.archive),
            "values.yaml": "".join(chart.values).encode(),
        }
        options = ("--values=values.yaml", "--kubeconfig=kubeconfig", f"--namespace={self.namespace}", *flags)
        result = await SubprocessHelm().run("", ("install", "app", "chart.tgz", "--create-namespace", *options), files)
        assert result.code == 0, result.error

    async def read_history(self):
        return await HelmReleaseStore(self.api, self.release).read_history()

    async def list_statuses(self):
        """Return the statuses that `helm history` shows, oldest first."""
        return [revision.status for revision in await self.read_history()]

    async def find_path(self, item):
        name = item["metadata"]["name"]
        return await ObjectLocator(self.api).find_path(item["apiVersion"], item["kind"], self.namespace, name)

    async def read(self, item):
        """Return an object's state in the cluster, or None if it does not exist or is being deleted."""
        path = await self.find_path(item)
        live = await self.api.get(path) if path else None
        return None if live is None or "deletionTimestamp" in live["metadata"] else live

    async def read_uids(self, *items):
        """Return the UID of each object, or None for a missing one."""
        return [live and live["metadata"]["uid"] for live in [await self.read(item) for item in items]]

    async def write(self, item, manager="kubectl"):
        """Apply an object as a user or an operator."""
        return await self.api.apply(await wait_for(lambda: self.find_path(item)), json.dumps(item), manager)


@asynccontextmanager
async def open_bench(server):
    """Provide a `ReleaseBench`, and stop its Helm afterward."""
    with closing(HttpCalls(server.endpoint, None, "releases", timeout_seconds=TIMEOUT_SECONDS)) as client:
        bench = ReleaseBench(server, KubernetesApi(client))
        try:
            yield bench
        finally:
            await bench.reconciler.close()


async def wait_for(condition):
    """Poll an asynchronous function, and return its first true result."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while not (result := await condition()):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    return result
