"""An operator reads a pod container on a real Docker Engine and sees none of its values."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from fairlead.api.v1 import docker_pb2 as pb
from fairlead_agent.runtime.user_port import EngineRequest
from fairlead_testing.docker_cli.engine_session import run_docker_api_harness
from fairlead_wire.security.identity import Role

pytestmark = pytest.mark.engine
SECRET = "hunter2"


@pytest.mark.parametrize("role", [Role.OPERATOR, Role.ADMIN])
async def test_only_admins_see_a_pods_values(tmp_path: Path, engine_image: str, role: Role) -> None:
    async with run_docker_api_harness(tmp_path, engine_image, role=role) as harness:
        engine, stub, node, started = harness.engine, harness.stub, harness.node, time.time() - 1
        labels = {"mark": harness.mark, "io.kubernetes.docker.type": "container", "annotation.config": SECRET}
        command = ["sh", "-c", f"sleep 600; : {SECRET}"]
        body = {
            "Image": engine_image,
            "Cmd": command,
            "Env": [f"A={SECRET}"],
            "Labels": labels,
            "NetworkDisabled": True,
        }
        pod = (await engine.send(EngineRequest("POST", "/containers/create", body=body)))["Id"]
        await engine.send(EngineRequest("POST", f"/containers/{pod}/start"))
        await engine.send(EngineRequest("POST", f"/containers/{pod}/exec", body={"Cmd": ["cat", SECRET]}))

        by_id, by_container = ([pb.DockerFilter(key=key, values=[pod])] for key in ("id", "container"))
        watch = pb.WatchDockerEventsRequest(node=node, filters=by_container, since=started, until=time.time())
        outputs = {
            "inspect": await stub.InspectDocker(pb.InspectDockerRequest(node=node, object=pod), timeout=60),
            "ps": await stub.ListContainers(pb.ListContainersRequest(node=node, filters=by_id), timeout=60),
            "top": await stub.ListProcesses(pb.ListProcessesRequest(node=node, container=pod), timeout=60),
            "events": b"".join([response.data async for response in stub.WatchDockerEvents(watch, timeout=60)]),
        }
        label_filter = [pb.DockerFilter(key="label", values=[f"annotation.config={SECRET}"])]
        matches = await stub.ListContainers(pb.ListContainersRequest(node=node, filters=label_filter), timeout=60)

    is_admin = role is Role.ADMIN
    assert {name: SECRET in str(output) for name, output in outputs.items()} == dict.fromkeys(outputs, is_admin)
    assert bool(matches.containers) is is_admin
    assert "exec_create" in str(outputs["events"])
    assert [container.id for container in outputs["ps"].containers] == [pod]
