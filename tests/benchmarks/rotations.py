"""Measures each rotation under client load, on three control plane nodes and a worker."""

from __future__ import annotations

from benchmarks.support.measurement import Measurement
from fairlead_testing.lab.rotation.rotation_lab import run_rotation_lab

ROTATIONS = {
    "Node certificates": ("certs", "rotate"),
    "Cluster CA": ("certs", "rotate", "--ca", "cluster"),
    "etcd CA": ("certs", "rotate", "--ca", "etcd"),
    "Front-proxy CA": ("certs", "rotate", "--ca", "front-proxy"),
    "Service account key": ("certs", "rotate", "--ca", "service-account"),
    "Encryption key": ("secrets", "rotate-key"),
}


def measure() -> list[Measurement]:
    """Run each rotation once, and count the API requests that fail although they are retried once."""
    measurements = []
    with run_rotation_lab("bench-keys") as lab:
        for name, command in ROTATIONS.items():
            result = lab.rotate(*command)
            api = result.requests.api
            remark = f"{result.seconds:.0f} s, {api.succeeded + len(api.failures)} requests, {api.retried} retried"
            failed = (len(api.failures),)
            measurements.append(Measurement(f"{name}: failed API requests", "", 0, failed, remark, must_be_zero=True))
    return measurements
