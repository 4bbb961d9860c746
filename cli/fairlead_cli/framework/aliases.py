"""Translates the commands that kubectl, kind and docker users type into Fairlead commands. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Sequence

_VERB_SYNONYMS = (
    ("ls", "list", "ps", "get-contexts", "view", "check-expiration"),
    ("show", "describe", "inspect", "get", "info", "current-context"),
    ("rm", "remove", "delete", "revoke", "down", "delete-context", "unset"),
    ("up", "create", "start"),
    ("use", "use-context"),
    ("rotate", "renew"),
)
"""Each row lists verbs with the same meaning. A command group has at most one verb from each row."""
_NOUN_ALIASES = {
    "nodes": "node",
    "clusters": "cluster",
    "tokens": "token",
    "users": "user",
    "snapshots": "snapshot",
    "etcd-snapshot": "snapshot",
    "volumes": "volume",
    "registries": "registry",
    "contexts": "context",
    "config": "context",
    "cert": "certs",
    "certificate": "certs",
    "certificates": "certs",
}
RENAMED_OPTIONS = frozenset(("--deadline", "--enrol-port", "--ill", "--no-drop"))
"""Released spellings. An option lists them after its current name, and the help omits them."""
_VERBLESS_COMMANDS = {"event": "events", "events": "events", "kubeconfig": "kubeconfig", "kubeconfigs": "kubeconfigs"}
_COMMAND_ALIASES = {"diff": ["plan"], "validate": ["cluster", "validate"]} | {
    word: ["status"] for word in ("cluster-info", "info", "list", "ls")
}
_NUMBER_ALIASES = {noun: f"{noun}s" for noun in ("agent", "event", "file", "image", "metric", "secret")}
_NUMBER_ALIASES |= {f"{noun}s": noun for noun in ("app", "backup", "bundle", "fleet", "lab", "rollout")}
_NUMBER_ALIASES |= {"proxies": "proxy", "tenants": "tenant"}
_COMMAND_ALIASES |= {typed: [noun] for typed, noun in _NUMBER_ALIASES.items()}
_COMMAND_ALIASES |= {"health": ["status"], "dashboard": ["web"], "ui": ["web"]}
_PHRASE_ALIASES = {
    ("add", "server"): ["node", "add"],
    ("cluster", "health"): ["status"],
    ("cluster", "kubeconfig"): ["kubeconfig"],
    ("cluster", "status"): ["status"],
    ("fleet", "status"): ["fleet", "show"],
    ("restore", "controller"): ["fleet", "controller", "restore"],
    ("restore", "snapshot"): ["backup", "snapshot", "restore"],
    ("restore", "volume"): ["volume", "restore"],
}
_VERBS = {"add", "export", *(word for row in _VERB_SYNONYMS for word in row)}

_KUBECTL_HINT = "Use kubectl for this. Run `fairlead kubeconfig --merge` to add the cluster to your kubeconfig."
_NEW_CLUSTER_HINT = (
    "Run `fairlead install HOST...` to create a cluster on new servers, or `fairlead lab up` to create one on this "
    "machine. For another cluster in an existing fleet, run `fairlead apply -f cluster.yaml`."
)
_JOIN_HINT = "Run `fairlead node add [USER@]HOST`. For a server without SSH, run `fairlead node token create`."
_EDIT_SPEC_HINT = "Edit cluster.yaml, review the change with `fairlead plan`, then run `fairlead apply`."
_UPGRADE_HINT = (
    "Run `fairlead update` for the newest patches, or `fairlead update --kubernetes VERSION` for a minor upgrade. Both "
    "build the images. To upgrade Fairlead itself, run `fairlead install HOST --upgrade` with the new CLI."
)
_CHART_HINT = (
    "Add the Helm chart to `spec.charts` in cluster.yaml, then run `fairlead apply`. `fairlead status` shows the "
    "releases. See docs/guides/charts.md."
)
_INVITE_HINT = "Run `fairlead user invite NAME --role viewer` to add a user."
_TENANT_HINT = "Edit `spec.tenants` in cluster.yaml, then run `fairlead apply`. See docs/guides/tenants.md."
_ALERTS_HINT = "Run `fairlead status` for the current problems, or `fairlead notify` to send alerts."
_PUSH_HINT = "Run `fairlead images push` to make a local image available to all nodes."
_ADDON_HINT = (
    "Set the add-on to `true` or `false` under `spec.addons` in cluster.yaml, then run `fairlead apply`. "
    "`fairlead cluster validate --effective` shows the add-ons and their settings."
)
_LOGS_HINT = (
    "Run `fairlead app logs` for a Compose project, or `kubectl logs` for a pod. For a component such as the "
    "kubelet, run `fairlead docker logs --node NODE fairlead-kubelet`. `fairlead why` diagnoses failures."
)
_RESTORE_HINT = (
    "Run `fairlead backup snapshot restore NAME` for Kubernetes objects, or `fairlead volume restore CLAIM` for a "
    "volume's files. `fairlead backup snapshot ls` lists the etcd snapshots."
)
_RECOVER_HINT = (
    "Run `fairlead cluster recover CLUSTER` after the loss of etcd quorum, or `fairlead backup snapshot restore NAME` "
    "to restore a snapshot."
)
_ROTATE_CA_HINT = "Run `fairlead cluster certs rotate CLUSTER --ca all` to replace a cluster's CAs."
_ROTATE_KEY_HINT = "Run `fairlead cluster secrets rotate-key CLUSTER` to replace the key that encrypts Secrets."
_HINTS = {
    ("create", "cluster"): _NEW_CLUSTER_HINT,
    ("cluster", "create"): _NEW_CLUSTER_HINT,
    ("up",): _NEW_CLUSTER_HINT,
    ("get",): "Run `fairlead node ls` or `fairlead cluster ls`. Use kubectl for pods and other Kubernetes objects.",
    (
        "describe",
    ): "Run `fairlead node show` or `fairlead cluster show`. Use kubectl for pods and other Kubernetes objects.",
    ("load",): _PUSH_HINT,
    ("push",): _PUSH_HINT,
    ("invite",): _INVITE_HINT,
    ("whoami",): "Run `fairlead user context show` to see your user name and role.",
    ("history",): "Run `fairlead rollout history` for the spec's revisions, or `fairlead cluster events` for events.",
    (
        "init",
    ): "Run `fairlead lab up` to try Fairlead on this machine, or `fairlead-controller init` to create a fleet.",
    ("join",): _JOIN_HINT,
    ("add",): _JOIN_HINT,
    ("logs",): _LOGS_HINT,
    ("upgrade",): _UPGRADE_HINT,
    ("edit",): _EDIT_SPEC_HINT,
    ("rollback",): "Run `fairlead app rollback` for an application, or `fairlead rollout undo` for a cluster's spec.",
    ("recover",): _RECOVER_HINT,
    ("cluster-reset",): _RECOVER_HINT,
    ("server", "--cluster-reset"): _RECOVER_HINT,
    (
        "etcd",
    ): "Run `fairlead backup snapshot` for etcd snapshots, or `fairlead cluster recover` after the loss of quorum.",
    ("backup", "etcd"): "Run `fairlead backup snapshot create` to back up a cluster's etcd.",
    ("check",): "Run `fairlead node check` for preflight checks, or `fairlead cluster validate` to check a spec.",
    ("use",): "Run `fairlead user context use` to switch to another controller.",
    ("rotate-ca",): _ROTATE_CA_HINT,
    ("secrets-encrypt",): _ROTATE_KEY_HINT,
    ("encrypt",): _ROTATE_KEY_HINT,
} | {(word,): _KUBECTL_HINT for word in ("expose", "pod", "pods", "port-forward", "scale")}
_HINTS |= {(word,): "Run `fairlead status` to list the sites." for word in ("ingress", "site", "sites")}
_HINTS |= {(word,): _ALERTS_HINT for word in ("alert", "alerts", "notification", "notifications")}
_HINTS |= {(word,): _CHART_HINT for word in ("chart", "charts", "helm", "release", "releases")}
_HINTS |= dict.fromkeys((("compose",), ("app", "deploy")), "Run `fairlead deploy` in your project's directory.")
_HINTS |= {(word,): _ADDON_HINT for word in ("add-on", "add-ons", "addon", "addons", "disable", "enable")}
_HINTS |= {(word,): f"Run `fairlead node {word} NODE`." for word in ("cordon", "drain", "uncordon")}
_HINTS |= {
    (noun, verb): instead
    for noun, verbs, instead in (
        ("cluster", "edit scale set", _EDIT_SPEC_HINT),
        ("cluster", "update upgrade", _UPGRADE_HINT),
        ("cluster", "reset", _RECOVER_HINT),
        ("cluster", "restore", _RESTORE_HINT),
        (
            "snapshot",
            "abort cancel rollback",
            "Run `fairlead backup snapshot undo CLUSTER` to abort or undo a restore.",
        ),
        ("snapshot", "save", "Run `fairlead backup snapshot create CLUSTER` to create an etcd snapshot."),
        ("images", "import load pull", _PUSH_HINT),
        ("node", "taint", "Set `taints` in `spec.pools` and run `fairlead apply`. See docs/reference/node-pools.md."),
        ("node", "create join", _JOIN_HINT),
        ("node", "exec logs", "Run `fairlead docker exec` or `fairlead docker logs` for containers on a node."),
        ("certs", "rotate-ca", _ROTATE_CA_HINT),
        ("secrets", "create delete get ls", _KUBECTL_HINT),
        ("rollout", "restart", _KUBECTL_HINT),
        ("user", "add", _INVITE_HINT),
        ("tenant", "add create delete edit rm set", _TENANT_HINT),
        (
            "registry",
            "add login",
            "Run `fairlead images registry set` to configure a registry's mirror or credentials.",
        ),
    )
    for verb in verbs.split()
}


def normalize_arguments(args: Sequence[str], commands: Collection[str]) -> list[str]:
    """Rewrite aliases and verb-first arguments to Fairlead's noun-first order.

    For example, `get nodes` becomes `node get`, `delete cluster lab` becomes `cluster delete lab`, and `nodes` becomes
    `node ls`. `commands` has the top-level command names, which are rewritten only as part of a phrase
    such as `cluster status`.
    """
    first = args[0]
    rest = list(args[1:])
    if rest and (first, rest[0]) in _PHRASE_ALIASES:
        return [*_PHRASE_ALIASES[first, rest[0]], *rest[1:]]
    if first in commands:
        return [first, *rest]
    if first in _COMMAND_ALIASES:
        return [*_COMMAND_ALIASES[first], *rest]
    if first in _NOUN_ALIASES:
        return [_NOUN_ALIASES[first], *(rest or ["ls"])]
    if first in _VERBS and rest:
        if rest[0] in _VERBLESS_COMMANDS:
            return [_VERBLESS_COMMANDS[rest[0]], *rest[1:]]
        if rest[0] in _NOUN_ALIASES or rest[0] in _NOUN_ALIASES.values():
            return [_NOUN_ALIASES.get(rest[0], rest[0]), first, *rest[1:]]
    return [first, *rest]


def resolve_verb(args: Sequence[str], commands: Collection[str]) -> str:
    """Return the verb in `commands` that is a synonym of the first argument, or else that argument.

    `get` alone means list, and `get NAME` means show. The name of a nested command can be singular or plural.
    """
    first = args[0]
    if first in commands:
        return first
    if (noun := _NOUN_ALIASES.get(first) or _NUMBER_ALIASES.get(first, "")) in commands:
        return noun
    if first == "get" and not any(word[:1] not in ("", "-") for word in args[1:2]):
        first = "ls"
    synonyms = next((synonyms for synonyms in _VERB_SYNONYMS if first in synonyms), ())
    return next((word for word in synonyms if word in commands), args[0])


def find_hint(args: Sequence[str]) -> str:
    """Return advice on what to use instead of an unsupported command, or an empty string."""
    return _HINTS.get(tuple(args[:2])) or _HINTS.get(tuple(args[:1])) or ""
