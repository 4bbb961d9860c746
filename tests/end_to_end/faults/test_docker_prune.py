"""Pods still start after `docker system prune -af`, which users run when a disk is full.

No registry that this lab can reach has the pause image or the image that creates volumes.
"""

from __future__ import annotations

from fairlead_testing.lab.cluster import LabCluster, Runs, get_container_ids
from fairlead_testing.lab.workloads import build_pod, build_pvc, eventually
from fairlead_wire.protocol.task_images import ADDON_IMAGES_PATH

PRUNE = "docker system prune --all --force"
HAS_PAUSE_IMAGE = "docker image ls --format '{{.Repository}}' | grep -q pause"


def test_pvc_is_provisioned_after_docker_prune(lab: LabCluster, before: Runs) -> None:
    eventually(
        lambda: lab.try_shell(lab.node, "test $(ls /var/lib/fairlead/images/*.tar | wc -l) = 2").ok,
        "both images are backed up",
    )
    eventually(lambda: lab.try_shell(lab.node, f"{PRUNE} | grep 'untagged: busybox'").ok, "busybox is pruned")
    lab.kubectl.apply_objects(build_pvc("after"), build_pod("with-claim", claim="after"))
    lab.kubectl("delete", "pod/with-claim", "pvc/after")
    eventually(lambda: not lab.kubectl("get", "persistentvolumes", "-o=name"), "the volume is deleted")
    assert get_container_ids(lab.wait_for_health()) == get_container_ids(before)


def test_images_that_pods_need_are_restored_after_docker_prune(lab: LabCluster, before: Runs) -> None:
    # This fleet's registry does not have them.
    lab.shell(lab.node, f"docker save -o /tmp/addons.tar $(cat {ADDON_IMAGES_PATH})")
    eventually(lambda: lab.try_shell(lab.node, "ls /var/lib/fairlead/images/*.tar").ok, "an image is backed up")
    lab.kubectl("cordon", lab.node)  # Otherwise an add-on's pod would return and keep the image in use.
    lab.kubectl("delete", "pods", "--all", "--all-namespaces", "--timeout=60s")
    eventually(lambda: lab.try_shell(lab.node, f"{PRUNE} && ! {HAS_PAUSE_IMAGE}").ok, "the pause image is pruned")
    lab.shell(lab.node, "docker load -i /tmp/addons.tar && rm /tmp/addons.tar")
    lab.kubectl("uncordon", lab.node)
    lab.kubectl("run", "after", "--image=nginx")
    lab.kubectl("wait", "--for=condition=Ready", "pod/after", "--timeout=120s")
    assert lab.try_shell(lab.node, HAS_PAUSE_IMAGE).ok
    lab.kubectl("delete", "pod", "after", "--timeout=60s")
    assert get_container_ids(lab.wait_for_health()) == get_container_ids(before)
