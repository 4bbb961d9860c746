"""Real kubectl with exec kubeconfigs: admin, read-only and per-group access, and the revocation of a user."""

from __future__ import annotations

import shutil
import uuid

from fairlead_cli.bringup.processes import CommandResult
from fairlead_cli.local_state import contexts
from fairlead_testing.lab.installed_cluster import InstalledCluster
from fairlead_testing.lab.kubectl import Kubectl


def test_exec_kubeconfigs_grant_their_access_until_the_user_is_revoked(
    installed: InstalledCluster, admin: Kubectl
) -> None:
    user = f"ben-{uuid.uuid4().hex[:6]}"
    config = installed.directory / user
    cache = config / "kube" / "cache"

    def run_kubectl(kubeconfig: str, arguments: str) -> CommandResult:
        return installed.kubectl.with_kubeconfig(config / kubeconfig).try_run(*arguments.split())

    def is_allowed(kubeconfig: str, action: str) -> bool:
        result = run_kubectl(kubeconfig, f"auth can-i {action}")
        assert result.output.strip() in ("yes", "no"), result.errors
        return result.ok

    installed.shell(installed.node, "ufw allow 7070/tcp")  # for the login
    invitation = installed.fairlead("user", "invite", user, "--role", "admin").output
    (installed.directory / "invitation").write_text(invitation)
    installed.user.run(f"FAIRLEAD_CONFIG={config} fairlead login <invitation")
    kinds = {
        "admin": "--exec",
        "reader": "--exec --read-only",
        "group": f"--exec --group dev --group {user}",
        "static": "--static --read-only --ttl 10m",
    }
    for name, options in kinds.items():
        installed.user.run(f"FAIRLEAD_CONFIG={config} fairlead kubeconfig main {options} --out {config / name}")
    shutil.rmtree(cache)

    assert f"fairlead:{user}" in run_kubectl("admin", "auth whoami").output
    assert is_allowed("admin", "delete secrets -A")
    assert run_kubectl("reader", "get nodes,persistentvolumes,storageclasses,namespaces,pods,deployments -A").ok
    assert "Forbidden" in run_kubectl("reader", "get secrets -A").errors
    for action in ("delete pods", "create pods --subresource=exec", "get nodes --subresource=proxy"):
        assert not is_allowed("reader", action), action
    assert not is_allowed("group", "list pods")
    admin("create", "rolebinding", user, "--clusterrole=view", f"--group={user}")
    try:
        assert run_kubectl("group", "get pods").ok
    finally:
        admin("delete", "rolebinding", user)

    # The plugin repairs an outdated CA file, as after a rotation. kubectl reads the file before it runs the plugin.
    [ca_file] = (config / "kube" / "ca").glob("*/*.crt")
    [context_file] = (config / "contexts").glob("*.json")
    ca_file.write_text(contexts.load(context_file).authority)
    shutil.rmtree(cache)
    assert "run it again" in run_kubectl("admin", "get nodes").errors
    assert run_kubectl("admin", "get nodes").ok

    revoked = installed.fairlead("user", "revoke", user)
    assert "certs rotate main --ca cluster" in revoked.errors
    shutil.rmtree(cache)  # Otherwise, the plugin contacts the controller again after a minute.
    refused = run_kubectl("admin", "get nodes")
    assert (refused.ok, "revoked" in refused.errors) == (False, True)
    assert run_kubectl("static", "get nodes").ok
