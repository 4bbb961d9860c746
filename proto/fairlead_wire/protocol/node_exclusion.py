"""The names with which agents exclude a node whose pods cannot reach the other nodes."""

from __future__ import annotations

from fairlead_wire.protocol.assignment import FileSpec

SWITCH_FILE = FileSpec.from_content("/etc/kubernetes/pod-network/node-exclusion", "enabled\n")
"""An agent reports and excludes its node only while its assignment has this file. No task reads the file."""

REPORT_LABEL = "network.fairlead.dev/report"
ISOLATED = "isolated"
"""The value of `REPORT_LABEL` for a node that reaches none of the nodes that it probes."""
WITNESS = "witness"
"""The value of `REPORT_LABEL` for a node that reaches only some. `UNREACHABLE_ANNOTATION` lists the others."""
UNREACHABLE_ANNOTATION = "network.fairlead.dev/unreachable"

EXCLUDED_LABEL = "network.fairlead.dev/excluded"
"""Removes the ingress pod, which tolerates every taint, so that clients connect to another node."""
_NOT_EXCLUDED = {"matchExpressions": [{"key": EXCLUDED_LABEL, "operator": "DoesNotExist"}]}
AFFINITY = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [_NOT_EXCLUDED]}}}
"""The `affinity` of a DaemonSet's pods that must leave an excluded node."""
CONDITION_REASON = "FairleadPodNetworkIsolated"
"""The reason of the NetworkUnavailable condition of an excluded Node."""
OPT_OUT_ANNOTATION = "network.fairlead.dev/never-exclude"
"""Users set this annotation on a Node to "true"."""
