"""Real kubectl with exec kubeconfigs: admin, read-only and per-group access, and the revocation of a user."""

from __future__ import annotations

import shutil
import uuid
from pathlib import Path

from fairlead_cli import contexts
from fairlead_cli.bringup.processes import CommandResult, try_command
from fairlead_cli.lab import kubectl, product_cli
from fairlead_testing.lab.cluster import LabCluster


def test_exec_kubeconfigs_grant_their_access_until_the_user_is_revoked(lab: LabCluster, tmp_path: Path) -> None:
    user, config = f"ben-{uuid.uuid4().hex[:6]}", tmp_path / "config"

    def run_fairlead(*arguments: str, stdin: str | None = None) -> None:
        command = [str(product_cli.find_executable("fairlead")), *arguments]
        result = try_command(command, timeout=60, stdin=stdin, env={"FAIRLEAD_CONFIG": str(config)})
        assert result.ok, result.errors

    def run_kubectl(kubeconfig: str, arguments: str) -> CommandResult:
        command = [str(kubectl.require_kubectl(lab.lab)), *arguments.split()]
        return try_command(command, timeout=60, env={"KUBECONFIG": str(tmp_path / kubeconfig)})

    def is_allowed(kubeconfig: str, action: str) -> bool:
        result = run_kubectl(kubeconfig, f"auth can-i {action}")
        assert result.output.strip() in ("yes", "no"), result.errors
        return result.ok

    run_fairlead("login", stdin=lab.fairlead("user", "invite", user, "--role", "admin").output)
    kinds = {
        "admin": "--exec",
        "reader": "--exec --read-only",
        "group": f"--exec --group dev --group {user}",
        "static": "--static --read-only --ttl 10m",
    }
    for name, options in kinds.items():
        run_fairlead("kubeconfig", lab.name, *options.split(), "--out", str(tmp_path / name))
    shutil.rmtree(config / "kube" / "cache")

    assert f"fairlead:{user}" in run_kubectl("admin", "auth whoami").output
    assert is_allowed("admin", "delete secrets -A")

    assert run_kubectl("reader", "get nodes,persistentvolumes,storageclasses,namespaces,pods,deployments -A").ok
    assert "Forbidden" in run_kubectl("reader", "get secrets -A").errors
    for action in ("delete pods", "create pods --subresource=exec", "get nodes --subresource=proxy"):
        assert not is_allowed("reader", action), action

    assert not is_allowed("group", "list pods")
    lab.kubectl("create", "rolebinding", user, "--clusterrole=view", f"--group={user}")
    try:
        assert run_kubectl("group", "get pods").ok
    finally:
        lab.kubectl("delete", "rolebinding", user)

    # The plugin repairs an outdated CA file, as after a rotation. kubectl reads the file before it runs the plugin.
    [ca_file] = (config / "kube" / "ca").glob("*/*.crt")
    [context_file] = (config / "contexts").glob("*.json")
    ca_file.write_text(contexts.load(context_file).authority)
    shutil.rmtree(config / "kube" / "cache")
    assert "run it again" in run_kubectl("admin", "get nodes").errors
    assert run_kubectl("admin", "get nodes").ok

    revoked = lab.fairlead("user", "revoke", user)
    assert f"certs rotate {lab.name} --ca cluster" in revoked.errors
    shutil.rmtree(config / "kube" / "cache")  # Otherwise, the plugin contacts the controller again after a minute.
    refused = run_kubectl("admin", "get nodes")
    assert (refused.ok, "revoked" in refused.errors) == (False, True)
    assert run_kubectl("static", "get nodes").ok
