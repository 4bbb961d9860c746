"""Another program fills a disk during a backup, a restore and a move. Each is repeated before and after a cleanup.

The XFS disk has only volumes, and fills completely. The ext4 disk also has the kubelet's directory. It fills to just
above the eviction threshold, so that only Fairlead's writes could evict a pod.
"""

import json
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from fairlead_cli.lab.host import docker
from fairlead_testing.lab.volume_lab import GIB, MIB, VOLUMES_DIRECTORY, change_volumes, start_on_node
from fairlead_testing.lab.workloads import build_pod, build_stateful_set

POD = "files-0"
CLAIM = f"default/data-{POD}"
EVICTION_THRESHOLD_BYTES = GIB  # from the lab's spec
HEADROOM_BYTES = 64 * MIB
FILLER = f"{VOLUMES_DIRECTORY}/filler"
ADD_FILE = "head -c 1M /dev/urandom >$(mktemp /data/file-XXXXXX)"


def create_volume(lab, node):
    """Start a pod that keeps writing to a volume, which is larger than the headroom."""
    start_on_node(lab, node, build_stateful_set("files", script="while sleep 1; do date 1<>/data/clock; done"))
    lab.kubectl.run_in(POD, "head -c 160M /dev/urandom | split --bytes=1M - /data/file-")


def read_checksum(lab):
    return lab.kubectl.run_when_started(POD, "set -o pipefail; cksum /data/file-* | cksum")


def list_containers(lab):
    return {
        pod["metadata"]["name"]: (pod["status"]["phase"], pod["status"]["containerStatuses"][0]["state"])
        for pod in lab.get("pods")["items"]
    }


def fill_disk(lab, disk):
    free = f"$(df --output=avail --block-size=1 {VOLUMES_DIRECTORY} | tail -n 1)"
    remaining = EVICTION_THRESHOLD_BYTES + HEADROOM_BYTES if disk.has_kubelet else 4 * MIB
    # XFS refuses to allocate nearly all free space at once. fallocate also fails if a concurrent write has used it.
    script = f"""touch {FILLER}
        for _ in $(seq 200); do
            size=$(({free} - {remaining})); [ $size -gt 0 ] || exit 0
            fallocate --offset $(stat -c %s {FILLER}) --length $(((size + 1) / 2)) {FILLER} || true
        done
        exit 1"""
    lab.shell(disk.node, script)
    if not disk.has_kubelet:
        lab.shell(disk.node, f"! dd if=/dev/zero bs=4k >>{FILLER}")


@contextmanager
def assert_pods_undisturbed(lab, disk):
    """Check that no container stops in the block, and that the kubelet has no cause to evict one. Free the disk."""
    lab.kubectl.apply_objects(build_pod("bystander", disk.node))
    containers = list_containers(lab)
    directory = f"/proc/{docker.inspect('container', disk.node)['State']['Pid']}/root{VOLUMES_DIRECTORY}"
    done = threading.Event()

    def find_least_free_bytes():
        # The kubelet measures only every 10 seconds, so it can miss a short violation.
        samples = []
        while not done.wait(0.05):
            samples.append(shutil.disk_usage(directory).free)
        return min(samples)

    with ThreadPoolExecutor() as pool:
        least_free = pool.submit(find_least_free_bytes)
        try:
            yield
        finally:
            done.set()
            lab.shell(disk.node, f"rm -f {FILLER}")
    assert list_containers(lab) == containers
    if disk.has_kubelet:
        assert least_free.result() >= EVICTION_THRESHOLD_BYTES
        summary = json.loads(lab.kubectl("get", "--raw", f"/api/v1/nodes/{disk.node}/proxy/stats/summary"))
        assert summary["node"]["fs"]["capacityBytes"] == shutil.disk_usage(directory).total, "not the kubelet's disk"


def assert_fails_on_full_disk(lab, link, disk, *command):
    """Run a command while the disk fills, and again on the full disk. Neither may change the volume."""

    def assert_fails():
        result = lab.fairlead("volume", *command, "--yes")
        print(result.output, result.errors)
        assert not result.ok
        assert "space" in result.errors

    checksum = read_checksum(lab)
    link.bytes_per_second = 100e6 / 8
    with assert_pods_undisturbed(lab, disk):
        with link.interrupt_after(16 * MIB, lambda: fill_disk(lab, disk)):
            assert_fails()
        fill_disk(lab, disk)
        assert_fails()
    assert read_checksum(lab) == checksum


def assert_no_copy_remains(lab, disk):
    assert lab.shell(disk.node, f"find {VOLUMES_DIRECTORY} -path '*/.fairlead/*' -name file-aa") == ""


def test_backup_succeeds_on_a_full_disk(lab, link, disk):
    create_volume(lab, disk.node)
    checksum = read_checksum(lab)
    with assert_pods_undisturbed(lab, disk):
        with link.interrupt_after(16 * MIB, lambda: fill_disk(lab, disk)):
            change_volumes(lab, "backup", CLAIM)
        lab.kubectl.run_in(POD, "touch /data/file-*")  # the next backup would have to copy every file
        fill_disk(lab, disk)
        [operation] = change_volumes(lab, "backup", CLAIM)
    assert operation["backup"]["method"] == "freeze"
    assert_no_copy_remains(lab, disk)

    lab.kubectl.run_in(POD, ADD_FILE)
    change_volumes(lab, "restore", CLAIM, "--backup", operation["backup"]["id"])
    assert read_checksum(lab) == checksum
    change_volumes(lab, "confirm", CLAIM)


def test_restore_onto_a_full_disk_keeps_the_current_contents(lab, link, disk):
    create_volume(lab, disk.node)
    checksum = read_checksum(lab)
    [operation] = change_volumes(lab, "backup", CLAIM)
    lab.kubectl.run_in(POD, ADD_FILE)
    command = ("restore", CLAIM, "--backup", operation["backup"]["id"])

    assert_fails_on_full_disk(lab, link, disk, *command)

    change_volumes(lab, *command)
    assert read_checksum(lab) == checksum
    change_volumes(lab, "confirm", CLAIM)
    assert_no_copy_remains(lab, disk)


def test_move_onto_a_full_disk_keeps_the_source(lab, link, disk):
    create_volume(lab, next(node for node in lab.nodes if node != disk.node))
    change_volumes(lab, "backup", CLAIM)  # the move then uploads little, so the disk fills during its download
    lab.kubectl.run_in(POD, ADD_FILE)
    checksum = read_checksum(lab)
    command = ("move", CLAIM, "--to", disk.node)

    assert_fails_on_full_disk(lab, link, disk, *command)

    change_volumes(lab, *command)
    assert read_checksum(lab) == checksum
    assert lab.get("pod", POD)["spec"]["nodeName"] == disk.node
    change_volumes(lab, "confirm", CLAIM)
    assert_no_copy_remains(lab, disk)
