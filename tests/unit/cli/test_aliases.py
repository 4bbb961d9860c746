"""Aliases and hints for commands that kubectl, kind and docker users type."""

from __future__ import annotations

import pytest

from fairlead_cli import main
from fairlead_cli.framework.aliases import normalize_arguments, resolve_verb
from fairlead_cli.main import COMMANDS

VERBS = {
    "cluster": ("validate", "plan", "apply", "ls", "show", "delete", "events"),
    "context": ("ls", "show", "use", "rm"),
    "lab": ("up", "walk", "down", "status"),
    "node": ("ls", "show", "check", "remove", "forget", "add", "token"),
    "token": ("create", "ls", "revoke"),
}


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("node list", "node ls"),
        ("nodes", "node ls"),
        ("get nodes", "node ls"),
        ("get nodes -o wide", "node ls -o wide"),
        ("get node web-1 -o yaml", "node show web-1 -o yaml"),
        ("describe node web-1", "node show web-1"),
        ("get clusters", "cluster ls"),
        ("delete cluster lab", "cluster delete lab"),
        ("cluster rm lab", "cluster delete lab"),
        ("token rm 3f2a", "token revoke 3f2a"),
        ("delete node web-1", "node remove web-1"),
        ("create token --ttl 1h", "token create --ttl 1h"),
        ("context inspect", "context show"),
        ("config get-contexts", "context ls"),
        ("config use-context lab", "context use lab"),
        ("config delete-context lab", "context rm lab"),
        ("config current-context", "context show"),
        ("get events -f", "events -f"),
        ("get kubeconfig lab", "kubeconfig lab"),
        ("export kubeconfig lab", "kubeconfig lab"),
        ("diff -f cluster.yaml", "plan -f cluster.yaml"),
        ("validate -f cluster.yaml", "cluster validate -f cluster.yaml"),
        ("lab create", "lab up"),
        ("ls", "status"),
        ("health", "status"),
        ("cluster status main -o json", "status main -o json"),
        ("cluster kubeconfig --merge", "kubeconfig --merge"),
        ("fleet status", "fleet show"),
        ("add node web-4", "node add web-4"),
        ("add server web-4", "node add web-4"),
        ("dashboard", "web"),
        ("restore volume shop/data", "volume restore shop/data"),
        ("node tokens ls", "node token ls"),
        ("cluster event", "cluster events"),
        ("lab stop", "lab stop"),
        ("apply -f get", "apply -f get"),
    ],
)
def test_aliases_resolve_to_fairlead_commands(typed: str, meant: str) -> None:
    noun, *rest = normalize_arguments(typed.split(), COMMANDS)
    if noun in VERBS:
        rest = [resolve_verb(rest, VERBS[noun]), *rest[1:]]
    assert " ".join([noun, *rest]) == meant


@pytest.mark.parametrize(
    ("typed", "instead"),
    [
        ("create cluster", "`fairlead lab up`"),
        ("cluster create", "`fairlead apply -f cluster.yaml`"),
        ("ps", "`fairlead docker ps`"),
        ("logs kubelet", "`fairlead docker logs --node NODE fairlead-kubelet`"),
        ("logs shop", "`kubectl logs`"),
        ("helm install shop", "`spec.charts`"),
        ("charts", "`spec.charts`"),
        ("compose up", "`fairlead deploy`"),
        ("history", "`fairlead rollout history`"),
        ("sites", "`fairlead status`"),
        ("alerts", "`fairlead notify`"),
        ("tenant create shop", "`spec.tenants`"),
        ("push shop:1", "`fairlead images push`"),
        ("invite ada", "`fairlead user invite"),
        ("pods", "kubectl"),
        ("whoami", "`fairlead user context show`"),
        ("addon enable ingress", "`spec.addons`"),
        ("upgrade", "`fairlead update`"),
        ("upgrade", "`fairlead install HOST --upgrade`"),
        ("add web-4", "`fairlead node add [USER@]HOST`"),
        ("images registry login example.com", "`fairlead images registry set`"),
        ("cluster certs rotate-ca", "--ca all"),
        ("drain web-1", "`fairlead node drain NODE`"),
        ("scale web", "`fairlead kubeconfig --merge`"),
        ("join", "`fairlead node token create`"),
        ("get pods", "kubectl"),
        ("describe pod web", "kubectl"),
        ("load docker-image shop:1.0", "`fairlead images push`"),
        ("node taint web-1", "`spec.pools`"),
        ("node logs web-1", "`fairlead docker logs`"),
        ("cluster upgrade lab", "`fairlead update --kubernetes VERSION`"),
        ("edit cluster lab", "`fairlead plan`"),
        ("cluster restore lab", "`fairlead volume restore CLAIM`"),
        ("server --cluster-reset", "`fairlead cluster recover CLUSTER`"),
        ("etcd-snapshot save", "`fairlead backup snapshot create CLUSTER`"),
        ("registry login example.com", "`fairlead images registry set`"),
    ],
)
def test_unsupported_command_suggests_alternative(typed: str, instead: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(typed.split()) == 1
    stderr = capsys.readouterr().err
    assert "does not exist.\n" in stderr
    assert instead in stderr


@pytest.mark.parametrize(
    ("typed", "suggested"), [("snapshto", "'backup snapshot'"), ("certz", "'cluster certs'"), ("node acept", "")]
)
def test_typo_suggests_only_visible_spellings(typed: str, suggested: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(typed.split()) == 1
    assert capsys.readouterr().err.partition("Did you mean ")[2].partition("?")[0] == suggested


@pytest.mark.parametrize("copies", [1, 2])
def test_kubernetes_manifest_instead_of_a_spec_points_to_kubectl(copies, tmp_path, capsys):
    manifest = tmp_path / "app.yaml"
    manifest.write_text("---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\n" * copies)
    assert main.main(["cluster", "validate", str(manifest)]) == 1
    assert "`kubectl apply -f FILE`" in capsys.readouterr().err


def test_unreadable_context_is_not_part_of_the_suggested_command(tmp_path, capsys):
    broken = tmp_path / "broken.json"
    broken.write_text("{")
    assert main.main(["--context", str(broken), "node", "ls"]) == 1
    assert "`fairlead user create`" in capsys.readouterr().err


def test_help_command_equals_help_flag(capsys: pytest.CaptureFixture[str]) -> None:
    for with_command, with_flag in (
        (["help"], ["--help"]),
        (["help", "node", "show"], ["node", "show", "--help"]),
        (["node", "help"], ["node", "--help"]),
    ):
        assert main.main(with_command) == main.main(with_flag) == 0
        stdout = capsys.readouterr().out
        assert stdout[: len(stdout) // 2] == stdout[len(stdout) // 2 :]
