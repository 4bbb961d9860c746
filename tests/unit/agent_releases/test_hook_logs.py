"""The message that the agent records if a hook fails, with a scripted Helm and an API server in memory."""

import base64
import json
from dataclasses import dataclass, field, replace

import pytest

from fairlead_agent.helm_releases.container import HelmResult
from fairlead_agent.helm_releases.helm import ApiAccess, Helm
from fairlead_agent.helm_releases.records import HelmRecord, encode_record
from fairlead_agent.helm_releases.runner import HelmReleaseRunner
from fairlead_agent.helm_releases.store import HelmReleaseStore
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_testing.releases.charts import build_chart, build_object
from fairlead_testing.simulation.releases.apiserver import FakeApiServer
from fairlead_testing.simulation.releases.helm import NAMESPACE, PODS, SECRETS
from fairlead_wire.kubernetes.helm_releases import HelmRelease, HelmReleaseRequest

PASSWORD, CAUSE = "correct-horse", "password authentication failed"
LOG = f"+ psql -W {PASSWORD}\n{CAUSE}\n"
LOGIN = f"{SECRETS}/login"
DATA = {"password": base64.b64encode(PASSWORD.encode()).decode()}
VARIABLE = {"name": "A", "valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}}
FROM_SECRET = {"containers": [{"env": [VARIABLE]}]}


@dataclass
class FailingHook:
    """Both Helm and the API server for a release whose hook fails. `spec` is that of the hook's pod."""

    spec: dict
    values: tuple = ()
    other_hooks: tuple = ()
    error: str = "Error: INSTALLATION FAILED: pod migrate failed"
    failing_path: str = ""
    apiserver: FakeApiServer = field(default_factory=FakeApiServer)

    async def request(self, method, target, content, content_type, accept):
        if target == self.failing_path:
            return 500, "{}"
        if "/log?" in target:
            return 200, LOG
        status, body = self.apiserver.respond(method, target, content and json.loads(content), 0)
        return status, json.dumps(body)

    async def run(self, image, arguments, files):
        items = (*self.other_hooks, build_object("Pod", "migrate"))
        hooks = [{"events": ["pre-install"], "manifest": json.dumps(item)} for item in items]
        hooks[-1]["last_run"] = {"phase": "Failed"}
        record = {"namespace": NAMESPACE, "hooks": hooks}
        if "--dry-run=server" in arguments:
            return HelmResult(0, json.dumps(record))
        labels = {"owner": "helm", "name": "app", "version": "1", "status": "failed"}
        secret = {"metadata": {"labels": labels}, "data": {"release": encode_record(HelmRecord(record))}}
        self.apiserver.merge(f"{SECRETS}/sh.helm.release.v1.app.v1", secret, 0)
        status = {"containerStatuses": [{"name": "main", "state": {"terminated": {"exitCode": 1}}}]}
        self.apiserver.merge(f"{PODS}/migrate", {"spec": self.spec, "status": status}, 0)
        return HelmResult(1, error=self.error)

    async def install(self, has_secret=True):
        """Install the release, and return the message in its record."""
        if has_secret:
            self.apiserver.merge(LOGIN, {"data": DATA}, 0)
        chart = replace(build_chart(), values=self.values)
        release = HelmRelease(NAMESPACE, "app", "change", digest=chart.digest)
        api = KubernetesApi(self)
        helm = Helm(self, HelmReleaseRequest(release, chart, "helm"), ApiAccess("", b"", {}))
        await HelmReleaseRunner(api, helm, "node").run(0)
        return (await HelmReleaseStore(api, release).read_state()).run.message


@pytest.mark.parametrize(
    "spec",
    [
        FROM_SECRET,
        {"initContainers": [{"envFrom": [{"secretRef": {"name": "login"}}]}]},
        {"volumes": [{"secret": {"secretName": "login"}}]},
        {"volumes": [{"projected": {"sources": [{"configMap": {"name": "a"}}, {"secret": {"name": "login"}}]}}]},
        {"containers": [{"env": [{"name": "DB_PASSWORD", "value": PASSWORD}]}]},
        {**FROM_SECRET, "volumes": [{"secret": {"secretName": "absent", "optional": True}}]},
    ],
)
async def test_secrets_of_the_pod_are_hidden(spec):
    message = await FailingHook(spec).install()
    assert (CAUSE in message, PASSWORD in message) == (True, False)


@pytest.mark.parametrize(("failing_path", "has_secret"), [(LOGIN, True), ("", False)])
async def test_log_is_withheld_if_a_secret_cannot_be_read(failing_path, has_secret):
    message = await FailingHook(FROM_SECRET, failing_path=failing_path).install(has_secret)
    assert (CAUSE in message, PASSWORD in message) == (False, False)
    assert all(text in message for text in ("pod migrate failed", "login", "kubectl logs"))


async def test_secret_that_helm_has_deleted_with_the_hook_is_hidden():
    hook = FailingHook(FROM_SECRET, other_hooks=(build_object("Secret", "login", data=DATA),))
    message = await hook.install(has_secret=False)
    assert (CAUSE in message, PASSWORD in message) == (True, False)


async def test_log_and_error_are_withheld_if_the_values_cannot_be_read():
    message = await FailingHook({}, (f"password: {PASSWORD}\nother: [",), error=f"Error: {PASSWORD}").install()
    assert (CAUSE in message, PASSWORD in message, "values file 1" in message) == (False, False, True)


async def test_log_that_helm_has_copied_to_its_output_is_not_part_of_the_error():
    message = await FailingHook(FROM_SECRET, error=f"level=INFO msg={json.dumps(LOG)}\n").install()
    assert PASSWORD not in message
