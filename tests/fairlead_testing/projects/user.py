"""A user who deploys and rolls back the project `shop` in a `Cluster`, from documents as Compose normalizes them."""

import io
import json
from contextlib import nullcontext, redirect_stdout
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from unittest.mock import MagicMock

from fairlead_cli.deploy import executor, history, jobs, planning, restoring, rollout, site_checks, waiting
from fairlead_cli.deploy.decisions.rollback import draft_rollback
from fairlead_cli.deploy.deployment import draft_release
from fairlead_cli.deploy.releasing import Draft, ReleaseOptions, Releaser
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Image, Project, Target
from fairlead_cli.framework import prompts
from fairlead_cli.framework.output import OutputFormat
from fairlead_testing.projects.cluster import Killed
from fairlead_testing.projects.volumes import VolumeService
from fairlead_wire.errors import FairleadError

HOST = "shop.test"
SITE = {"x-ports": [f"{HOST}:8000/https"]}
TIMEOUT_SECONDS = 45


def mount(volume, **fields):
    return {"volumes": [{"type": "volume", "source": volume, "target": "/data", **fields}]}


def depend_on(*names, condition="service_started"):
    return {"depends_on": {name: {"condition": condition, "required": True} for name in names}}


def describe_image(spec):
    """Return a service's image. As on Docker Hub, that of a database declares its volume and its port."""
    source = spec["image"]
    reference = source + spec.get("x-digest", "")
    config = {"Volumes": {"/data": {}}, "ExposedPorts": {"5432/tcp": {}}} if source.startswith("postgres") else {}
    return Image(reference, source, reference, "amd64", config=config, built_id=source if spec.get("build") else "")


class User:
    """Each command returns its JSON output, with its `error` and whether it `was_refused` or `was_killed`."""

    def __init__(self, cluster, monkeypatch, project="shop"):
        self.cluster = cluster
        self.namespace = Namespace(cluster, project)
        self._session = SimpleNamespace(
            access=SimpleNamespace(cluster="main"), user="ann", own_namespaces=(), context=None
        )
        self._session.open_namespace = lambda _: self.namespace
        self.volumes = VolumeService(cluster, monkeypatch, project)
        self.makes_copies = True
        self.registry = MagicMock(**{"list_missing.return_value": frozenset()})
        monkeypatch.setattr(restoring, "ProjectRegistry", lambda *_: self.registry)
        monkeypatch.setattr(restoring, "lock_project", lambda namespace, _: nullcontext(namespace))
        for module in (executor, history, jobs, planning, site_checks, waiting):
            monkeypatch.setattr(module, "time", cluster.clock)
        monkeypatch.setattr(site_checks, "_is_open", lambda host: True)
        monkeypatch.setattr(site_checks, "_has_dns_record", lambda hostname: True)
        monkeypatch.setattr(site_checks, "_request", self._request)
        monkeypatch.setattr(prompts, "ask", lambda question: None)  # A script cannot answer.

    def _request(self, address, url, cookies):
        return site_checks._Response(self.cluster.request(url.split("/")[2]) or site_checks.NO_RESPONSE)

    @property
    def history(self):
        return history.History(self.namespace)

    def deploy(self, services, *, yes=False, is_dry_run=False, kill_after=None, **fields):
        project = replace(Project({"name": self.namespace.name, "services": services}, "/shop"), **fields)
        images = {name: describe_image(spec) for name, spec in services.items()}
        return self.release(
            lambda stored, _: draft_release(stored, project, images, Target()), yes, is_dry_run, kill_after
        )

    def roll_back(self, number=0, *, yes=False, kill_after=None):
        return self.release(lambda stored, seen: Draft(*draft_rollback(stored, number, seen)), yes, False, kill_after)

    def restore(self, selection, *, keeps_release=False, yes=True, is_dry_run=False, kill_after=None):
        options = ReleaseOptions(TIMEOUT_SECONDS, yes, is_dry_run, OutputFormat.JSON)
        command = restoring.ProjectRestore(self._session, self.namespace, selection, keeps_release, options)
        return self._run(command.run, kill_after)

    def fit(self, makes_copies=False, kill_after=None):
        project = self.namespace.name
        command = partial(restoring.fit_project, self._session, project, TIMEOUT_SECONDS, makes_copies)
        return self._run(command, kill_after)

    def release(self, draft, yes=False, is_dry_run=False, kill_after=None):
        def command():
            options = ReleaseOptions(TIMEOUT_SECONDS, yes, is_dry_run, OutputFormat.JSON, self.makes_copies)
            stored = self.history
            seen = rollout.observe_settled(self.namespace, stored)
            Releaser(self._session, self.namespace, stored, options).release(draft(stored, seen), seen)

        return self._run(command, kill_after)

    def _run(self, command, kill_after):
        """Run a command. With `kill_after`, its process is killed after that many changes."""
        error = None
        self.cluster.writes_until_kill = kill_after
        with redirect_stdout(io.StringIO()) as output:
            try:
                command()
            except (FairleadError, Killed) as caught:
                error = caught
        self.cluster.writes_until_kill = self.cluster.seconds_until_kill = None
        result = json.loads(output.getvalue() or "{}")
        was_killed = isinstance(error, Killed)
        return SimpleNamespace(
            **{"state": None, **result}, error=error, was_killed=was_killed, was_refused=not (result or was_killed)
        )

    def list_running(self):
        """Return the image of each service whose pod is ready and stays."""
        pods = self.cluster.objects["Pod"].values()
        ready = (pod for pod in pods if waiting.is_pod_ready(pod) and "deletionTimestamp" not in pod["metadata"])
        return {pod["spec"]["containers"][0]["name"]: pod["spec"]["containers"][0]["image"] for pod in ready}
