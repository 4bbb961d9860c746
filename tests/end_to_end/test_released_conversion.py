"""A cluster that version 0.2.0 has created converts to containerd while an app keeps responding."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from urllib.request import ProxyHandler, build_opener

from fairlead_testing.lab.controller_process import start_controller, stop_controller
from fairlead_testing.lab.leftovers import find_leftovers
from fairlead_testing.lab.released_lab import install_release, run_released_fleet
from fairlead_testing.lab.workloads import build_object, build_service, build_template, eventually, fetch_page


def start_app(lab):
    """Start two replicas with the settings that any drain needs, and return the address of their node port."""
    selector = {"matchLabels": {"app": "web"}}
    container = {
        "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 2},
        "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
    }
    template = build_template("web", container=container)
    template["spec"]["terminationGracePeriodSeconds"] = 10
    lab.kubectl.apply_objects(
        build_object("Deployment", "web", "apps/v1", replicas=2, selector=selector, template=template),
        build_object("PodDisruptionBudget", "web", "policy/v1", minAvailable=1, selector=selector),
        build_service("web", type="NodePort"),
    )
    lab.kubectl("rollout", "status", "deployment/web")
    address = f"{lab.address(lab.nodes[0])}:{lab.kubectl.read('service/web', '.spec.ports[0].nodePort')}"
    eventually(lambda: fetch_page(address), "the app responds")
    return address


def request_until(done, address):
    """Return the number of requests, and the time and cause of each failure."""
    count, failures, opener = 0, [], build_opener(ProxyHandler({}))
    while not done.wait(0.1):
        count += 1
        try:
            with opener.open(f"http://{address}", timeout=5) as response:
                assert response.read() == b"web\n"
        except (OSError, HTTPException) as error:
            failures.append(f"{time.strftime('%X')} {error!r}")
    return count, failures


def test_app_responds_throughout_the_conversion(tmp_path):
    with run_released_fleet("converted", install_release("8c76f9dc", tmp_path), 3) as lab:
        address = start_app(lab)
        stop_controller(lab.lab)
        start_controller(lab.lab)
        assert "agents upgrade" in lab.try_apply(runtime="containerd").errors
        lab.join()

        done = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            requests = pool.submit(request_until, done, address)
            try:
                lab.apply(runtime="containerd")
                assert lab.kubectl.list_runtimes() == ["containerd"] * 3
                lab.kubectl("rollout", "status", "deployment/web")
            finally:
                done.set()
        count, failures = requests.result()
        print(f"{len(failures)} of {count} requests failed.", *failures, sep="\n")

        lab.delete_cluster()
        assert (failures, find_leftovers(lambda script: lab.shell(lab.nodes[1], script))) == ([], [])
