"""Tests a new cluster the way a user would first try it, with plain kubectl and `image: nginx`."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_cli.bringup.processes import CommandResult, StepError, try_command
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import kubectl
from fairlead_cli.lab.names import Lab
from fairlead_cli.system.shipped_files import POD as POD_FILE

POD = "nginx-test"
WELCOME_TEXT = "Welcome to nginx!"
EDITED_TEXT = "edited by hand"
CALL_TIMEOUT_SECONDS = 30.0
RUNNING_TIMEOUT_SECONDS = 120
APT_TIMEOUT_SECONDS = 240.0

# apt gets /dev/null because it would otherwise consume this script from standard input. The last line retries because
# nginx's old workers may still respond for a moment after a reload.
SCRIPT = f"""set -e
apt update </dev/null
DEBIAN_FRONTEND=noninteractive apt install -y curl </dev/null
curl -sS localhost
sed -i '0,/location \\//s||location = /edited {{ return 200 "{EDITED_TEXT}\\\\n"; }}\\n    location /|' \\
    /etc/nginx/conf.d/default.conf
nginx -s reload
tries=0
until curl -fsS localhost/edited; do tries=$((tries + 1)); [ $tries -lt 100 ]; sleep 0.05; done
"""


@dataclass(frozen=True)
class Kubectl:
    """Runs kubectl with the lab's kubeconfig."""

    lab: Lab

    def try_run(
        self, *arguments: str, timeout: float = CALL_TIMEOUT_SECONDS, stdin: str | None = None
    ) -> CommandResult:
        """Run kubectl and return its result, even if it fails."""
        command = [str(kubectl.require_kubectl(self.lab)), *arguments]
        return try_command(command, timeout=timeout, stdin=stdin, env={"KUBECONFIG": str(self.lab.kubeconfig)})

    def __call__(self, *arguments: str, timeout: float = CALL_TIMEOUT_SECONDS, stdin: str | None = None) -> str:
        """Run kubectl and return its output. Raises StepError if it fails."""
        result = self.try_run(*arguments, timeout=timeout, stdin=stdin)
        if not result.ok:
            raise StepError(
                f"`kubectl {' '.join(arguments[:3])}` failed: {result.last_message}",
                f"Run `kubectl describe pod {POD}` for details, or `{self.lab.format_command('walk')}` to retry",
            )
        return result.output


def run_walkthrough(lab: Lab, report: ReportStatus) -> str:
    """Create an nginx pod, wait for it, change its configuration from inside, verify the change, and delete the pod.

    Raises StepError at the first step that does not behave as a user would expect.
    """
    client = Kubectl(lab)
    client("delete", "pod", POD, "--ignore-not-found", "--timeout=60s", timeout=70)
    wait_for_service_account(client)
    report(f"kubectl create -f {POD_FILE.name}")
    client("create", "-f", str(POD_FILE))
    report("waiting for the pod to become Ready")
    wait_until_running(client)
    report("kubectl exec: apt install curl, curl localhost, nginx -s reload")
    check_responses(lab, client("exec", "-i", POD, "--", "sh", timeout=APT_TIMEOUT_SECONDS, stdin=SCRIPT))
    report(f"kubectl delete pod {POD}")
    client("delete", "pod", POD, "--timeout=60s", timeout=70)
    return "created an nginx pod, edited its configuration and deleted it"


def wait_for_service_account(client: Kubectl) -> None:
    """Wait for the default service account, which pods need and which a new cluster creates shortly after it starts."""
    wait_until(
        lambda: client.try_run("get", "serviceaccount", "default").ok,
        description="Kubernetes creates the default ServiceAccount",
        timeout=CALL_TIMEOUT_SECONDS,
        advice=lambda: "Run `fairlead status` to check that kube-controller-manager is running",
    )


def wait_until_running(client: Kubectl) -> None:
    """Wait until the pod is Ready and Running. Raises StepError with its last event if it does not become Ready."""
    arguments = ("wait", "--for=condition=Ready", f"pod/{POD}", f"--timeout={RUNNING_TIMEOUT_SECONDS}s")
    if not client.try_run(*arguments, timeout=RUNNING_TIMEOUT_SECONDS + 5).ok:
        field = f"involvedObject.name={POD}"
        events = client.try_run("get", "events", f"--field-selector={field}", "--sort-by=.lastTimestamp")
        raise StepError(
            f"pod {POD} did not become Ready: {events.last_message}", f"Run `kubectl describe pod {POD}` for details"
        )
    columns = client("get", "pods", POD, "--no-headers").split()
    if columns[1:3] != ["1/1", "Running"]:
        raise StepError(
            f"pod {POD} is {' '.join(columns[1:3])}, expected 1/1 Running",
            f"Run `kubectl describe pod {POD}` for details",
        )


def check_responses(lab: Lab, output: str) -> None:
    """Raise StepError unless the output has both nginx's welcome page and the edited response."""
    for expected in (WELCOME_TEXT, EDITED_TEXT):
        if expected not in output:
            raise StepError(
                f"the response from nginx in the test pod does not contain {expected!r}",
                f"Run `{lab.format_command('walk')}` to retry",
            )
