"""The cluster with the non-default settings is ready, and runs the sample pod."""

from fairlead_testing.lab.cluster import SAMPLE_POD


def test_cluster_is_ready_on_both_runtimes_and_the_containerd_image_store(lab):
    lab.wait_until_ready()

    assert lab.kubectl.list_runtimes() == ["containerd", "docker", "docker"]
    for node in lab.nodes:
        assert "io.containerd.snapshotter" in lab.shell(node, "docker info")


def test_sample_pod_runs(lab):
    lab.run_sample_pod()
    lab.kubectl("delete", "pod", SAMPLE_POD)
