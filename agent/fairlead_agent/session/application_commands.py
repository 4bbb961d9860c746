"""Handles the commands with which the controller summarizes the users' applications."""

from __future__ import annotations

import asyncio
import gc
import time

from fairlead.agent.v1 import applications_pb2
from fairlead_agent.host.pod_sockets import list_pod_sockets
from fairlead_agent.http_client import HttpClient
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.pod_network.request_counters import read_request_counters
from fairlead_wire.applications.reading import read_objects
from fairlead_wire.applications.summary import summarize_applications
from fairlead_wire.protocol.applications import SummaryRequest
from fairlead_wire.protocol.codec import from_message, to_message

_DEFAULT_THRESHOLDS = gc.get_threshold()
_READING_THRESHOLD = 100_000
"""Two pages have fewer lists and dicts. With the default, the collector doubles the CPU time by visiting every page."""


async def build_report(
    apiserver: HttpClient, request: applications_pb2.SummarizeApplications
) -> applications_pb2.ApplicationReport:
    """Read and diagnose the cluster's applications through this node's API server. Raises `ApiFailure`."""
    now = time.time()
    gc.set_threshold(_READING_THRESHOLD)
    try:
        objects = await read_objects(KubernetesApi(apiserver).get, now)
    finally:
        gc.set_threshold(*_DEFAULT_THRESHOLDS)
    report = await asyncio.to_thread(summarize_applications, objects, from_message(request, SummaryRequest), now)
    return to_message(report, applications_pb2.ApplicationReport)


async def list_sockets(request: applications_pb2.ListPodSockets) -> applications_pb2.PodSocketList:
    """Return the listening ports of pods on this node."""
    pods = await asyncio.to_thread(list_pod_sockets, frozenset(request.uids))
    return applications_pb2.PodSocketList(pods=[to_message(pod, applications_pb2.PodSockets) for pod in pods])


async def read_counters(request: applications_pb2.ReadRequestCounters) -> applications_pb2.RequestCounters:
    """Return the request counters of a Traefik pod on this node. Raises `HostFailure`."""
    counters = await asyncio.to_thread(read_request_counters, request.address)
    return applications_pb2.RequestCounters(
        routers=[to_message(counter, applications_pb2.RouterCounter) for counter in counters]
    )
