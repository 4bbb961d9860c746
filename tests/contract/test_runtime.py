"""The contract of every `Runtime`. The fake is only useful if it passes the same tests as the real Engine."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from http import HTTPStatus

import pytest

from fairlead_agent.runtime.port import (
    PROTECTED_LABELS,
    ContainerStatus,
    NameTaken,
    NoSuchContainer,
    NoSuchImage,
    RestartPolicy,
    RuntimeEvent,
    RuntimeFailure,
)
from fairlead_testing.agent.runtime_harness import RuntimeHarness
from fairlead_wire.protocol.facts import parse_version
from fairlead_wire.protocol.task import Mount, TaskKind


async def test_engine_info_has_versions_root_and_cgroup_settings(bench: RuntimeHarness) -> None:
    info = await bench.runtime.engine()
    assert parse_version(info.version)
    assert parse_version(info.api_version) >= (1, 41)
    assert info.root.startswith("/")
    assert info.cgroup_driver in ("cgroupfs", "systemd")
    assert info.cgroup_version in (1, 2)


async def test_a_created_container_is_listed_and_does_not_run(bench: RuntimeHarness) -> None:
    container_id = await bench.create_container("etcd")
    (container,) = (await bench.list_own_containers()).values()
    assert (container.id, container.name, container.component) == (container_id, bench.name("etcd"), "etcd")
    assert (container.hash, container.image) == (bench.spec("etcd").hash, bench.image)
    assert (container.status, container.started_ms, container.restarts) == (ContainerStatus.CREATED, 0, 0)


async def test_start_runs_the_container_and_is_idempotent(bench: RuntimeHarness) -> None:
    container_id = await bench.run_container("etcd")
    await bench.runtime.start(container_id)
    container = (await bench.list_own_containers())["etcd"]
    assert container.status is ContainerStatus.RUNNING
    assert container.started_ms > 0


async def test_stop_is_idempotent_and_container_can_be_started_again(bench: RuntimeHarness) -> None:
    container_id = await bench.run_container("etcd")
    await bench.runtime.stop(container_id, 5)
    await bench.runtime.stop(container_id, 5)
    assert (await bench.list_own_containers())["etcd"].status is ContainerStatus.EXITED
    await bench.runtime.start(container_id)
    assert (await bench.list_own_containers())["etcd"].status is ContainerStatus.RUNNING


async def test_remove_works_on_a_running_container_and_is_idempotent(bench: RuntimeHarness) -> None:
    container_id = await bench.run_container("etcd")
    await bench.runtime.remove(container_id)
    await bench.runtime.remove(container_id)
    assert await bench.list_own_containers() == {}


async def test_duplicate_container_name_is_rejected(bench: RuntimeHarness) -> None:
    container_id = await bench.create_container("etcd")
    with pytest.raises(NameTaken):
        await bench.create_container("etcd")
    other = await bench.runtime.create(bench.cluster, bench.spec("etcd"), bench.name("etcd-new"))
    with pytest.raises(NameTaken):
        await bench.runtime.rename(other, bench.name("etcd"))
    await bench.runtime.rename(container_id, bench.name("etcd-old"))
    await bench.runtime.rename(other, bench.name("etcd"))
    names = {item.id: item.name for item in await bench.runtime.containers() if item.cluster == bench.cluster}
    assert names == {container_id: bench.name("etcd-old"), other: bench.name("etcd")}


async def test_containers_in_any_state_are_listed_by_name(bench: RuntimeHarness) -> None:
    await bench.create_container("scheduler")
    await bench.run_container("api-proxy")
    names = [item.name for item in await bench.runtime.containers() if item.cluster == bench.cluster]
    assert names == [bench.name("api-proxy"), bench.name("scheduler")]


async def test_missing_image_raises_no_such_image(bench: RuntimeHarness) -> None:
    missing = "127.0.0.1:1/fairlead/none:1"
    assert await bench.runtime.has_image(bench.image)
    assert not await bench.runtime.has_image(missing)
    with pytest.raises(NoSuchImage):
        await bench.runtime.create(bench.cluster, replace(bench.spec("etcd"), image=missing), bench.name("etcd"))
    with pytest.raises(NoSuchImage, match=missing):
        await bench.runtime.pull(missing)


async def test_image_id_is_the_same_for_every_tag(bench: RuntimeHarness) -> None:
    name, full_name = bench.image_name("one"), f"docker.io/{bench.image_name('one')}"
    await bench.runtime.tag(bench.image, name)
    image_id = await bench.runtime.image_id(bench.image)
    assert image_id.startswith("sha256:")
    assert await bench.runtime.image_id(name) == await bench.runtime.image_id(full_name) == image_id
    assert await bench.runtime.has_image(full_name)
    assert await bench.runtime.image_id(bench.image_name("none")) == ""
    await bench.runtime.forget_image(name)


async def test_removing_a_tag_keeps_the_image_under_its_other_tag(bench: RuntimeHarness) -> None:
    name = bench.image_name("two")
    await bench.runtime.tag(bench.image, name)
    await bench.run_container("etcd")
    await bench.runtime.forget_image(name)
    await bench.runtime.forget_image(name)
    assert not await bench.runtime.has_image(name)
    assert await bench.runtime.has_image(bench.image)


async def test_saved_image_is_loaded_under_its_tag(bench: RuntimeHarness) -> None:
    name = bench.image_name("copied")
    await bench.runtime.tag(bench.image, name)
    image_id = await bench.runtime.image_id(name)
    with pytest.raises(RuntimeFailure, match="larger than 0 MiB"):
        await bench.runtime.save_image(name, 10)
    archive = await bench.runtime.save_image(name, 100 << 20)
    await bench.runtime.forget_image(name)
    assert not await bench.runtime.has_image(name)
    await bench.runtime.load_image(archive)
    assert await bench.runtime.image_id(name) == image_id
    await bench.runtime.forget_image(name)
    with pytest.raises(RuntimeFailure):
        await bench.runtime.save_image(name, 100 << 20)


async def test_last_tag_of_an_image_in_use_cannot_be_removed(bench: RuntimeHarness) -> None:
    await bench.run_container("etcd")
    with pytest.raises(RuntimeFailure, match="conflict"):
        await bench.runtime.forget_image(bench.image)
    assert await bench.runtime.has_image(bench.image)


async def test_tagging_a_missing_image_fails(bench: RuntimeHarness) -> None:
    with pytest.raises(NoSuchImage):
        await bench.runtime.tag("127.0.0.1:1/fairlead/none:1", bench.image_name("three"))


async def test_missing_container_raises_no_such_container(bench: RuntimeHarness) -> None:
    missing_id = "0" * 64
    for call in (
        bench.runtime.start(missing_id),
        bench.runtime.stop(missing_id, 1),
        bench.runtime.rename(missing_id, bench.name("x")),
        bench.runtime.set_restart(missing_id, RestartPolicy.NO),
        bench.runtime.logs(missing_id, 5),
        bench.runtime.run_inside(missing_id, ("true",), 5),
    ):
        with pytest.raises(NoSuchContainer):
            await call


async def test_a_service_that_crashes_is_restarted_and_counted(bench: RuntimeHarness) -> None:
    await bench.runtime.start(
        await bench.create_container("etcd", script="echo broken; exit 3", output="broken\n", exit_code=3)
    )
    container = (await bench.until(lambda containers: containers["etcd"].restarts >= 2))["etcd"]
    assert container.status in (ContainerStatus.RESTARTING, ContainerStatus.RUNNING)
    assert "broken" in await bench.runtime.logs(container.id, 5)


async def test_container_without_restart_policy_stays_exited(bench: RuntimeHarness) -> None:
    container_id = await bench.create_container("etcd", script="exit 3", exit_code=3)
    await bench.runtime.set_restart(container_id, RestartPolicy.NO)
    await bench.runtime.start(container_id)
    container = (await bench.until(lambda containers: containers["etcd"].status is ContainerStatus.EXITED))["etcd"]
    assert (container.exit_code, container.restarts) == (3, 0)


async def test_a_job_runs_once(bench: RuntimeHarness) -> None:
    job = replace(bench.spec("restore", script="echo done", output="done\n", exit_code=0), kind=TaskKind.JOB)
    await bench.runtime.start(await bench.runtime.create(bench.cluster, job, bench.name("restore")))
    container = (await bench.until(lambda containers: containers["restore"].status is ContainerStatus.EXITED))[
        "restore"
    ]
    assert (container.exit_code, container.restarts) == (0, 0)
    assert await bench.runtime.logs(container.id, 1) == "done\n"


async def test_logs_returns_the_last_lines(bench: RuntimeHarness) -> None:
    job = replace(
        bench.spec("job", script="echo one; echo two; echo three", output="one\ntwo\nthree\n", exit_code=0),
        kind=TaskKind.JOB,
    )
    container_id = await bench.runtime.create(bench.cluster, job, bench.name("job"))
    assert await bench.runtime.logs(container_id, 10) == ""
    await bench.runtime.start(container_id)
    await bench.until(lambda containers: containers["job"].status is ContainerStatus.EXITED)
    assert await bench.runtime.logs(container_id, 2) == "two\nthree\n"


async def test_exec_returns_exit_code_and_output(bench: RuntimeHarness) -> None:
    container_id = await bench.run_container("etcd")
    if bench.fake is not None:
        bench.fake.inside = lambda component, argv: (4, "hello\n")
    assert await bench.runtime.run_inside(container_id, ("sh", "-c", "echo hello; exit 4"), 10) == (4, "hello\n")


async def test_no_command_runs_inside_a_stopped_container(bench: RuntimeHarness) -> None:
    container_id = await bench.create_container("etcd")
    with pytest.raises(RuntimeFailure):
        await bench.runtime.run_inside(container_id, ("sh", "-c", "true"), 10)


async def test_events_report_container_changes_since_subscription(bench: RuntimeHarness) -> None:
    events = bench.runtime.events()
    container_id = await bench.run_container("etcd")
    await bench.runtime.rename(container_id, bench.name("etcd-old"))
    await bench.runtime.stop(container_id, 5)
    await bench.runtime.remove(container_id)
    received: list[RuntimeEvent] = []
    async with asyncio.timeout(20):
        async for event in events:
            if event.container_id == container_id:
                received.append(event)
            if event.action == "destroy" and event.container_id == container_id:
                break
    assert {event.component for event in received} == {"etcd"}
    actions = [
        event.action for event in received if event.action in ("create", "start", "rename", "die", "stop", "destroy")
    ]
    assert sorted(actions) == ["create", "destroy", "die", "rename", "start", "stop"]
    assert actions[:3] == ["create", "start", "rename"]
    assert actions[-1] == "destroy"


async def test_a_crash_is_an_event_with_its_exit_code(bench: RuntimeHarness) -> None:
    events = bench.runtime.events()
    container_id = await bench.create_container("etcd", script="exit 7", exit_code=7)
    await bench.runtime.start(container_id)
    async with asyncio.timeout(20):
        async for event in events:
            if event.container_id == container_id and event.action == "die":
                break
    assert event.exit_code == 7


async def test_stop_by_label_keeps_the_containers(bench: RuntimeHarness) -> None:
    await bench.run_container("etcd")
    await bench.runtime.stop_labelled(f"fairlead.cluster={bench.cluster}", 0)
    assert [item.status for item in (await bench.list_own_containers()).values()] == [ContainerStatus.EXITED]


async def test_remove_by_label_removes_only_matching_containers(bench: RuntimeHarness) -> None:
    await bench.run_container("etcd")
    await bench.create_container("scheduler")
    other_spec = replace(bench.spec("kept"), image=bench.image)
    await bench.runtime.create(f"{bench.cluster}-other", other_spec, bench.name("kept"))
    assert await bench.runtime.remove_labelled(f"fairlead.cluster={bench.cluster}") == 2
    assert await bench.list_own_containers() == {}
    assert await bench.runtime.remove_labelled(f"fairlead.cluster={bench.cluster}-other") == 1
    assert await bench.runtime.remove_labelled(f"fairlead.cluster={bench.cluster}") == 0


@pytest.mark.parametrize("label", PROTECTED_LABELS)
async def test_the_agent_and_a_controller_are_never_removed_by_label(bench: RuntimeHarness, label: str) -> None:
    stack = f"stack={bench.mark}"
    protected = await bench.create_foreign_container("kept", {"stack": bench.mark, label: "true"})
    unprotected = await bench.create_foreign_container("gone", {"stack": bench.mark})
    assert await bench.runtime.remove_labelled(stack) == 1
    assert await bench.runtime.remove_labelled(f"{label}=true") == 0
    assert (await bench.has_container(protected), await bench.has_container(unprotected)) == (True, False)
    assert protected not in {container.id for container in await bench.runtime.containers()}, (
        "it is nobody's orphan either"
    )
    await bench.runtime.remove(protected)


async def test_failed_start_reports_the_reason_and_keeps_the_container(bench: RuntimeHarness) -> None:
    spec = replace(bench.spec("etcd"), entrypoint=("/bin/no-such-program",))
    container_id = await bench.runtime.create(bench.cluster, spec, bench.name("etcd"))
    if bench.fake is not None:
        bench.fake.unstartable["etcd"] = 'exec: "/bin/no-such-program": no such file or directory'
    for _ in range(2):
        with pytest.raises(RuntimeFailure, match="no-such-program") as caught:
            await bench.runtime.start(container_id)
        assert caught.value.status == HTTPStatus.BAD_REQUEST
    assert (await bench.list_own_containers())["etcd"].status in (ContainerStatus.CREATED, ContainerStatus.EXITED)


async def test_missing_bind_source_is_not_created(bench: RuntimeHarness) -> None:
    source = f"/var/lib/fairlead-contract-{bench.mark}"
    if bench.fake is not None:
        bench.fake.missing_sources.add(source)
    spec = replace(bench.spec("etcd"), mounts=(Mount(source, "/data"),))
    with pytest.raises(RuntimeFailure, match=source):
        await bench.runtime.start(await bench.runtime.create(bench.cluster, spec, bench.name("etcd")))


async def test_a_pod_with_a_components_labels_is_not_a_component(bench: RuntimeHarness) -> None:
    imitated = {"fairlead.component": "etcd", "fairlead.cluster": bench.cluster}
    sandbox = await bench.create_foreign_container("sandbox", {**imitated, "io.kubernetes.docker.type": "podsandbox"})
    try:
        assert await bench.list_own_containers() == {}
    finally:
        await bench.runtime.remove(sandbox)
