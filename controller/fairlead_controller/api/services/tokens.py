"""The gRPC service for join tokens, with which servers enroll as nodes."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from cryptography import x509

from fairlead.api.v1 import nodes_pb2, nodes_pb2_grpc
from fairlead_controller.api import mutations
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.actions.join_command import (
    build_join_command,
    build_join_script,
    build_short_command,
    explain_missing_agent_image,
    find_agent_image_source,
)
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.pagination import paginate
from fairlead_controller.api.resource_names import (
    CLUSTERS,
    TOKENS,
    build_not_found_error,
    parse_resource_name,
    strip_collection,
)
from fairlead_controller.api.views.endpoints import format_enrollment_addresses
from fairlead_controller.api.views.messages import build_token_message
from fairlead_controller.model.fleet import CaRecord, FleetRecord, TokenRecord
from fairlead_controller.model.label_rule import parse_label_rule
from fairlead_controller.model.labels import AUTOSCALED_LABEL, is_valid_label
from fairlead_controller.model.spec_fields import NAME_PATTERN
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import FairleadError, Invalid, Missing, Problem, Refused
from fairlead_wire.security.identity import hash_public_key
from fairlead_wire.security.join_token import JoinToken, create_token, derive_token_id, hash_secret

DEFAULT_TTL_SECONDS = 3600
MAX_TTL_SECONDS = 7 * 24 * 3600
MAX_POOL_TTL_SECONDS = 2 * 365 * 24 * 3600
MAX_SERVERS = 1000


def validate_token_request(
    labels: Mapping[str, str],
    cluster: str,
    ttl_seconds: int,
    count: int = 0,
    rules: Sequence[str] = (),
    pool: str = "",
) -> list[Problem]:
    """Return all problems with a request to create a join token."""
    problems = [
        Problem(f"label {key}", f"{key}={value} is not a valid Kubernetes label (example: disk=ssd)")
        for key, value in sorted(labels.items())
        if not is_valid_label(key, value)
    ]
    problems += filter(None, map(_validate_label_rule, rules))
    if cluster and not re.match(NAME_PATTERN, cluster):
        problems.append(Problem("cluster", f"{cluster!r} is not a valid cluster name (use a-z, 0-9 and dashes)"))
    if AUTOSCALED_LABEL in labels or any(AUTOSCALED_LABEL in rule for rule in rules):
        problems.append(Problem(f"label {AUTOSCALED_LABEL}", "is reserved for the tokens of a pool"))
    limit = MAX_POOL_TTL_SECONDS if pool else MAX_TTL_SECONDS
    if not 0 <= ttl_seconds <= limit:
        problems.append(Problem("ttl", f"must be between 1 second and {limit // 86_400} days (got {ttl_seconds} s)"))
    if not 0 <= count <= MAX_SERVERS:
        problems.append(Problem("count", f"must be between 1 and {MAX_SERVERS} servers (got {count})"))
    return problems


def _validate_label_rule(rule: str) -> Problem | None:
    try:
        parse_label_rule(rule)
    except ValueError as error:
        return Problem(f"label {rule!r}", str(error))
    return None


class TokenService(nodes_pb2_grpc.TokenServiceServicer):
    """Creates, lists and revokes join tokens."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def CreateToken(self, request: nodes_pb2.CreateTokenRequest, context: Any) -> nodes_pb2.CreateTokenResponse:
        """Create a join token, and return it with the command that joins a server to the fleet."""
        labels = dict(request.labels)
        cluster = strip_collection(CLUSTERS, request.cluster)
        problems = validate_token_request(
            labels, cluster, request.ttl_seconds, request.count, request.label_rules, request.pool
        )
        if request.pool and request.approve:
            problems.append(Problem("approve", "cannot be combined with a pool, whose servers join unattended"))
        if problems:
            raise Invalid(
                "Cannot create the join token: invalid options.", "Fix the listed problems and try again.", problems
            )
        random = self._deps.clock.random_bytes(16)

        def store_token(repositories: Repositories) -> tuple[FleetRecord, CaRecord, JoinToken, TokenRecord]:
            fleet, ca = _read_fleet_and_ca(repositories)
            token = create_token(hash_public_key(x509.load_pem_x509_certificate(ca.certificate)), random)
            pool_labels = _read_pool_labels(repositories, cluster, request.pool) if request.pool else {}
            record = self._build_token_record(token, labels | pool_labels, cluster, request)
            repositories.tokens.add(record)
            mutations.record_event(
                repositories,
                record.created_at,
                "token-created",
                _describe_created_token(record),
                cluster=record.cluster,
            )
            return fleet, ca, token, record

        fleet, ca, token, record = await mutations.commit_change(self._deps, store_token)
        image = self._deps.agent_image
        endpoint = fleet.enrolment_endpoint
        images = self._deps.images
        hosts = [item.host for item in fleet.known_endpoints] if fleet.has_endpoint_list else []
        source = find_agent_image_source(images, image, ca.certificate, hosts)
        addresses = format_enrollment_addresses(fleet)
        short_command = ""
        if source:
            with suppress(FairleadError):  # the long command also works if the registry's disk is full
                script = build_join_script(addresses, image, source)
                # Tokens share the script, so it stays as long as any token can.
                lifetime = MAX_POOL_TTL_SECONDS if record.pool else MAX_TTL_SECONDS
                digest = await images.publish_blob(image, script, record.created_at + lifetime)
                short_command = build_short_command(str(token), source, digest)
        return nodes_pb2.CreateTokenResponse(
            token=build_token_message(record),
            secret=str(token),
            enrolment_endpoint=endpoint,
            command=build_join_command(str(token), addresses, image, source),
            short_command=short_command,
            image=image,
            image_source=source.pull_reference if source else "",
            image_advice="" if source else explain_missing_agent_image(images, image),
        )

    def _build_token_record(
        self, token: JoinToken, labels: dict[str, str], cluster: str, request: nodes_pb2.CreateTokenRequest
    ) -> TokenRecord:
        now = self._deps.clock.now()
        return TokenRecord(
            id=derive_token_id(token.secret),
            secret_hash=hash_secret(token.secret),
            created_at=now,
            expires_at=now + (request.ttl_seconds or DEFAULT_TTL_SECONDS),
            creator=get_caller().name,
            labels=tuple(sorted(labels.items())),
            cluster=cluster,
            count=request.count or 1,
            label_rules=tuple(request.label_rules),
            approve=request.approve,
        )

    async def ListTokens(self, request: nodes_pb2.ListTokensRequest, context: Any) -> nodes_pb2.ListTokensResponse:
        """Return one page of join tokens, newest first, without their secrets."""

        tokens, nodes = await self._deps.store.read(lambda stored: (stored.tokens.all(), stored.nodes.all()))
        node_names = {node.id: node.name for node in nodes}
        node_counts = Counter(node.token_id for node in nodes)
        entries, next_token = paginate(tokens, _get_sort_key, TOKENS, request.page_size, request.page_token)
        current = (replace(token, joined=node_counts[token.id]) if token.pool else token for token in entries)
        messages = [build_token_message(token, node_names.get(token.node_id, "")) for token in current]
        return nodes_pb2.ListTokensResponse(tokens=messages, next_page_token=next_token)

    async def RevokeToken(self, request: nodes_pb2.RevokeTokenRequest, context: Any) -> nodes_pb2.RevokeTokenResponse:
        """Revoke a join token. Revoking it again has no effect."""
        requested_id = parse_resource_name(TOKENS, request.name)
        now = self._deps.clock.now()

        def revoke_token(repositories: Repositories) -> None:
            token = repositories.tokens.get(requested_id)
            if token is None:
                raise build_not_found_error(TOKENS, requested_id)
            if not token.revoked_at:
                repositories.tokens.revoke(requested_id, now)
                mutations.record_event(
                    repositories, now, "token-revoked", f"Revoked join token {requested_id}.", token.cluster
                )

        await mutations.commit_change(self._deps, revoke_token)
        return nodes_pb2.RevokeTokenResponse()


def _read_pool_labels(repositories: Repositories, name: str, pool: str) -> dict[str, str]:
    """Return the labels that place a node in a cluster's pool. Raises `Missing` for an unknown pool."""
    cluster = repositories.clusters.get(name)
    if cluster is None or pool not in cluster.spec.spec.pools:
        raise Missing(
            f"Pool {pool!r} not found in cluster {name!r}.",
            "Add the pool to spec.pools, apply the spec, and select its cluster with --cluster.",
        )
    return {**cluster.spec.spec.pools[pool].match, AUTOSCALED_LABEL: pool}


def _get_sort_key(token: TokenRecord) -> tuple[float, str]:
    """Return the key that sorts the newest token first."""
    return -token.created_at, token.id


def _read_fleet_and_ca(repositories: Repositories) -> tuple[FleetRecord, CaRecord]:
    fleet = repositories.fleets.get()
    ca = repositories.cas.get("fleet", "fleet")
    if fleet is None or ca is None:
        raise Refused("The controller is not initialized.", "Run `fairlead-controller init` on the controller host.")
    return fleet, ca


def _describe_created_token(record: TokenRecord) -> str:
    """Return the event message for a new join token."""
    servers = f" for {record.count} servers" if record.count > 1 else ""
    scope = f"{servers} for cluster {record.cluster}" if record.cluster else servers
    labels = ", ".join([*(f"{key}={value}" for key, value in record.labels), *record.label_rules])
    approval_note = ". Servers that use it require approval" if record.approve else ""
    return f"Created join token {record.id}{scope}{' with labels ' + labels if labels else ''}{approval_note}."
