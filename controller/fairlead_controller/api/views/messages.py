"""Converts model objects to `fairlead.api.v1` protobuf messages. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

from google.protobuf.timestamp_pb2 import Timestamp

from fairlead.api.v1 import clusters_pb2, concerns_pb2, events_pb2, explanations_pb2, nodes_pb2, operations_pb2
from fairlead_controller.api.resource_names import CLUSTERS, NODES, OPERATIONS, TOKENS, format_resource_name
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.event import Event
from fairlead_controller.model.explanation import Explanation, Fact
from fairlead_controller.model.fleet import TokenRecord
from fairlead_controller.model.move import Move
from fairlead_controller.model.node import Claim, Node
from fairlead_controller.model.operation import AutomaticUndo, Operation, Step
from fairlead_controller.plan.addresses import is_public_address, parse_reported_address
from fairlead_wire.protocol.usage import Usage

SHORT_HASH_LENGTH = 12


def to_timestamp(seconds: float) -> Timestamp | None:
    """Convert Unix time to a protobuf `Timestamp`. For 0, which means "never", return None to leave the field unset."""
    if not seconds:
        return None
    message = Timestamp()
    message.FromMicroseconds(round(seconds * 1_000_000))
    return message


def build_event_message(event: Event) -> events_pb2.Event:
    """Convert an event to its API message."""
    return events_pb2.Event(
        id=event.id,
        time=to_timestamp(event.at),
        kind=event.kind,
        cluster=event.cluster,
        node=event.node,
        component=event.component,
        message=event.message,
        cause_id=event.cause_id,
        principal=event.principal,
    )


def build_move_message(move: Move, details: Iterable[str] = ()) -> clusters_pb2.Move:
    """Convert a planned change on a node, with the lines that describe it, to an API message."""
    return clusters_pb2.Move(
        action=clusters_pb2.MoveAction.Value(f"MOVE_ACTION_{move.action.name}"),
        node=move.node,
        component=move.component,
        from_hash=move.from_hash,
        to_hash=move.to_hash,
        outage=move.outage,
        waits_for=move.waits_for,
        details=details,
    )


def build_operation_message(operation: Operation, steps: Iterable[Step] = ()) -> operations_pb2.Operation:
    """Convert an operation and its steps to an API message."""
    return operations_pb2.Operation(
        name=format_resource_name(OPERATIONS, operation.id),
        cluster=format_resource_name(CLUSTERS, operation.cluster),
        kind=operations_pb2.OperationKind.Value(f"OPERATION_KIND_{operation.kind.name}"),
        revision=operation.revision,
        state=operations_pb2.OperationState.Value(f"OPERATION_STATE_{operation.state.name}"),
        error=operation.error,
        steps=[build_step_message(step) for step in steps],
        create_time=to_timestamp(operation.created_at),
        end_time=to_timestamp(operation.ended_at),
        principal=operation.principal,
        node=operation.node,
        successor=operation.successor,
        undo=_build_undo_message(operation.undo) if operation.undo else None,
    )


def _build_undo_message(undo: AutomaticUndo) -> operations_pb2.AutomaticUndo:
    operation = format_resource_name(OPERATIONS, undo.operation_id) if undo.operation_id else ""
    return operations_pb2.AutomaticUndo(revision=undo.revision, operation=operation, refusal=undo.refusal)


def build_step_message(step: Step) -> operations_pb2.Step:
    """Convert a step of an operation to its API message."""
    return operations_pb2.Step(
        node=step.node,
        component=step.component,
        state=step.state,
        message=step.message,
        since=to_timestamp(step.since),
    )


def build_concern_message(concern: Concern) -> concerns_pb2.Concern:
    """Convert a concern, which is a detected problem with its cause and fix, to its API message."""
    return concerns_pb2.Concern(
        code=concern.code,
        nodes=concern.nodes,
        subject=concern.subject,
        reason=concern.reason,
        cause=concern.cause,
        cure=concern.cure,
        since=to_timestamp(concern.since),
        severity=concerns_pb2.CONCERN_SEVERITY_WARNING if concern.warning else concerns_pb2.CONCERN_SEVERITY_ERROR,
        cluster=format_resource_name(CLUSTERS, concern.cluster),
    )


def build_explanation_message(explanation: Explanation) -> explanations_pb2.Explanation:
    """Convert an explanation for `fairlead why` to its API message."""
    return explanations_pb2.Explanation(
        cluster=explanation.cluster,
        facts=map(_build_fact_message, explanation.facts),
        cure=explanation.cure,
        remark=explanation.remark,
        well=explanation.well,
        code=explanation.code,
    )


def _build_fact_message(fact: Fact) -> explanations_pb2.Fact:
    """Convert one fact of a `fairlead why` explanation to its API message."""
    return explanations_pb2.Fact(
        message=fact.message,
        time=to_timestamp(fact.at),
        lasting=fact.lasts,
        nodes=fact.nodes,
        component=fact.component,
        event_id=fact.event_id,
    )


def build_node_message(
    node: Node, claim: Claim | None, reachable: bool, last_seen: float, usage: Usage | None
) -> nodes_pb2.Node:
    """Convert a node, with its claim, reachability and resource usage, to an API message."""
    facts = node.facts
    return nodes_pb2.Node(
        name=format_resource_name(NODES, node.name),
        id=node.id,
        state=nodes_pb2.NODE_STATE_REACHABLE if reachable else nodes_pb2.NODE_STATE_UNREACHABLE,
        cluster=format_resource_name(CLUSTERS, claim.cluster if claim else ""),
        role=claim.role if claim else "",
        wanted_cluster=node.wanted_cluster,
        labels=dict(node.labels),
        address=node.address,
        os=facts.os,
        kernel=facts.kernel,
        architecture=facts.architecture,
        cpus=facts.cpus,
        memory_bytes=facts.memory_bytes,
        docker_version=facts.docker_version,
        agent_version=facts.agent_version,
        last_seen_time=to_timestamp(last_seen),
        create_time=to_timestamp(node.enrolled_at),
        certificate_expire_time=to_timestamp(node.certificate_ends),
        usage=_build_usage_message(usage) if usage else None,
        leaving=node.leaves,
        lost=node.lost,
        reboot_required=facts.reboot_required,
        boot_id=facts.boot_id,
        external_addresses=[
            address for address in facts.addresses if address != node.address and _is_external(address)
        ],
    )


def _is_external(address: str) -> bool:
    parsed = parse_reported_address(address)
    return parsed is not None and is_public_address(parsed)


def _build_usage_message(usage: Usage) -> nodes_pb2.Usage:
    disks = [
        nodes_pb2.Disk(purpose=disk.purpose, free_bytes=disk.free_bytes, total_bytes=disk.total_bytes)
        for disk in usage.disks
    ]
    return nodes_pb2.Usage(cpu=usage.cpu_permille / 1000, memory_bytes=usage.memory_bytes, disks=disks)


def build_token_message(token: TokenRecord, node: str = "") -> nodes_pb2.Token:
    """Convert a join token's record to its API message.

    `node` is the name of the node that last used the token. A revoked token is reported as having expired when it was
    revoked.
    """
    return nodes_pb2.Token(
        name=format_resource_name(TOKENS, token.id),
        labels=dict(token.labels),
        cluster=token.cluster,
        create_time=to_timestamp(token.created_at),
        expire_time=to_timestamp(min(token.expires_at, token.revoked_at or token.expires_at)),
        use_time=to_timestamp(token.used_at),
        node=format_resource_name(NODES, node),
        creator=token.creator,
        count=token.count,
        joined=token.joined,
        label_rules=token.label_rules,
        approve=token.approve,
        pool=token.pool,
    )
