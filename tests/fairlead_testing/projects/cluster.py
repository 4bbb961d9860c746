"""One namespace in virtual time: an API server, Kubernetes' workload controllers, kubelets and an ingress.

A container's behavior is in its image's name. One with `crash` exits at once, one with `error` returns status 500, and
one with `absent` cannot be pulled. Each tick checks that no two pods write to a volume without the project's consent.
"""

import base64
import copy
import gzip
import itertools
import json
from collections import Counter, defaultdict
from datetime import UTC, datetime
from types import SimpleNamespace
from urllib.parse import parse_qs, urlsplit

from fairlead_cli.deploy.translation.objects import API_VERSIONS, SERVICE_LABEL, compute_hash, get_label, get_name
from fairlead_cli.kubeconfigs.api_client import ApiError
from fairlead_wire.kubernetes.object_fields import get_annotations, get_controller, get_field, get_list, is_pod_ready
from fairlead_wire.protocol import holding

TICK_SECONDS = 0.5
PULL_SECONDS = 12
START_SECONDS = 4
SHUTDOWN_SECONDS = 3
JOB_SECONDS = 2
CRON_SECONDS = 20
_KINDS = {f"{kind.lower()}s": kind for kind in API_VERSIONS}
_KINDS |= {"ingresses": "Ingress", "networkpolicies": "NetworkPolicy", "ingressclasses": "IngressClass"}


class Killed(BaseException):
    """The command's process is gone, so none of its later requests arrive."""


def list_writable_claims(pod):
    claims = {item["name"]: get_field(item, "persistentVolumeClaim", "claimName") for item in get_list(pod, "volumes")}
    mounts = get_list(pod["containers"][0], "volumeMounts")
    return {claims[mount["name"]] for mount in mounts if not mount.get("readOnly")} - {None}


def matches(labels, selector):
    return selector.items() <= labels.items()


def is_stopping(item):
    return "deletionTimestamp" in item["metadata"]


def merge(target, patch):
    for key, value in patch.items():
        if isinstance(value, dict):
            merge(target.setdefault(key, {}), value)
        elif value is None:
            target.pop(key, None)
        else:
            target[key] = value


class Cluster:
    """Has the interface of `ApiClient`. `clock` replaces the module `time`.

    `started` has the service and the image of each container that has run. `visits` counts the results of a visitor who
    requests `visited` in each tick. `violations` has each broken promise. A job adds its image to the `contents` of
    the volume `db`.
    """

    access = SimpleNamespace(servers={"a": {"server": "https://192.0.2.1:6443"}})

    def __init__(self, can_hold=True):
        self.now = 1_800_000_000.0
        self.clock = SimpleNamespace(time=lambda: self.now, monotonic=lambda: self.now, sleep=self._sleep)
        self.objects = defaultdict(dict)
        annotations = {holding.CAPABILITY_ANNOTATION: "true"} if can_hold else {}
        self.objects["IngressClass"]["traefik"] = {"metadata": {"name": "traefik", "annotations": annotations}}
        self.writes_until_kill = None
        self.seconds_until_kill = None
        self.started = []
        self.data_images = defaultdict(list)
        self.contents = defaultdict(list)
        self.migrations_without_database = 0
        self.violations = []
        self.visited = ""
        self.visits = Counter()
        self.longest_wait = 0.0
        self.front_page = lambda pod: 500 if "error" in pod["spec"]["containers"][0]["image"] else 200
        self.stuck_pods = set()
        self._waiting_since = []
        self._shared = set()
        self._pulled = {}
        self._times = defaultdict(dict)
        self._numbers = itertools.count(1)

    # The API server

    def get(self, path, patience=0):
        self._check_alive()
        kind, name, query = self._parse(path)
        if name:
            return copy.deepcopy(self.objects[kind].get(name))
        terms = [term.partition("=") for term in query.get("labelSelector", "").split(",") if term]
        items = [
            item
            for item in self.objects[kind].values()
            if all(get_label(item, key) == value if value else get_label(item, key) for key, _, value in terms)
        ]
        if uid := query.get("fieldSelector", "").partition("involvedObject.uid=")[2]:
            items = [item for item in items if item["involvedObject"]["uid"] == uid]
        return json.loads(json.dumps({"items": items}))

    def send(self, method, path, body, content_type="", patience=0, before_attempt=None):
        kind, name, query = self._parse(path)
        self.count_write("dryRun" in query)
        if path.endswith("/scale"):
            kind, name = "Deployment", kind
        live = self.objects[kind].get(name)
        if method == "DELETE":
            return self.delete(kind, name)
        result = copy.deepcopy(live)
        if "apply" in content_type:
            result = json.loads(json.dumps(body))
            own = {key: result["metadata"].get(key, {}) for key in ("labels", "annotations")}
            result["metadata"] = {**(live or self._create(result))["metadata"], **own}
            result["status"] = (live or {}).get("status", {})
        elif "json-patch" in content_type:
            result["spec"]["template"] = body[0]["value"]
        else:
            merge(result, body)
        if live and live.get("spec") != result.get("spec"):
            result["metadata"]["generation"] += 1
        if "dryRun" not in query:
            self._note_record(result, live)
            self.objects[kind][name] = result
        return copy.deepcopy(result)

    def count_write(self, is_dry_run):
        if self.writes_until_kill is not None and not is_dry_run:
            self.writes_until_kill -= 1
        self._check_alive()

    def read_lines(self, path):
        return ["Traceback"]

    def load(self, documents):
        """Add objects that another cluster has returned."""
        for document in documents:
            self._note_record(document, None)
            self.objects[document["kind"]][get_name(document)] = document

    def delete(self, kind, name):
        live = self.objects[kind].get(name)
        if live is None:
            raise ApiError(404, "not found")
        if kind == "Pod" and get_field(live, "status", "phase") == "Running":
            live["metadata"].setdefault("deletionTimestamp", self._format_time())
            self._times[name].setdefault("deleted", self.now)
        else:
            del self.objects[kind][name]
        return {}

    def _sleep(self, seconds):
        """Pass the time for a command, which can be killed while it waits."""
        self.run_for(seconds)
        if self.seconds_until_kill is not None:
            self.seconds_until_kill -= seconds
            if self.seconds_until_kill < 0:
                self.writes_until_kill = -1
                raise Killed

    def _check_alive(self):
        if self.writes_until_kill is not None and self.writes_until_kill < 0:
            raise Killed

    def _parse(self, path):
        url = urlsplit(path)
        parts = url.path.split("/")
        collection, name = (parts[-1], "") if parts[-1] in _KINDS or len(parts) < 5 else parts[-2:]
        return _KINDS.get(collection, collection), name, {key: value for key, [value] in parse_qs(url.query).items()}

    def _create(self, document):
        own = {"uid": str(next(self._numbers)), "generation": 1, "creationTimestamp": self._format_time()}
        return {**document, "metadata": {**document["metadata"], **own}}

    def _format_time(self):
        return f"{datetime.fromtimestamp(self.now, UTC):%Y-%m-%dT%H:%M:%SZ}"

    def _note_record(self, document, live):
        """Learn from a release's record which services may share a volume."""
        if not get_name(document).startswith("fairlead-release."):
            return
        if live and live["data"] != document["data"]:
            self.violations.append(f"{get_name(document)} has changed")
        record = json.loads(gzip.decompress(base64.b64decode(document["data"]["release"])))
        writers = defaultdict(set)
        for item in itertools.chain(*record["stages"]):
            spec = get_field(item, "spec", "jobTemplate", "spec") or item.get("spec", {})
            for claim in list_writable_claims(spec["template"]["spec"]) if "template" in spec else ():
                service = get_label(item, SERVICE_LABEL)
                writers[claim].add(service)
                if spec.get("replicas", 1) > 1 or get_field(spec, "strategy", "type") == "RollingUpdate":
                    self._shared.add((claim, service, service))
        self._shared.update(
            (claim, *pair) for claim, names in writers.items() for pair in itertools.permutations(names, 2)
        )

    # The controllers

    def run_for(self, seconds):
        end = self.now + seconds
        while self.now < end:
            self.now += TICK_SECONDS
            self._collect_garbage()
            for kind, sync in (
                ("Deployment", self._sync_deployment),
                ("ReplicaSet", self._sync_replica_set),
                ("CronJob", self._sync_cron_job),
                ("Job", self._sync_job),
                ("Pod", self._sync_pod),
            ):
                for item in list(self.objects[kind].values()):
                    sync(item)
            self._check_writers()
            self._visit()

    def _collect_garbage(self):
        for kind in ("Pod", "ReplicaSet", "Job"):
            for name, item in list(self.objects[kind].items()):
                owner = get_controller(item)
                if (
                    owner
                    and get_field(self.objects[owner["kind"]].get(owner["name"]), "metadata", "uid") != owner["uid"]
                ):
                    self.delete(kind, name)

    def _list_children(self, owner, kind):
        return [
            item for item in self.objects[kind].values() if get_controller(item).get("uid") == owner["metadata"]["uid"]
        ]

    def _add_child(self, owner, kind, labels, spec):
        name = f"{get_name(owner)}-{next(self._numbers)}"
        reference = {
            "kind": owner["kind"],
            "name": get_name(owner),
            "uid": owner["metadata"]["uid"],
            "controller": True,
        }
        metadata = {"name": name, "namespace": owner["metadata"]["namespace"], "labels": labels}
        metadata["ownerReferences"] = [{**reference, "apiVersion": API_VERSIONS[owner["kind"]]}]
        self.objects[kind][name] = self._create(copy.deepcopy({"kind": kind, "metadata": metadata, "spec": spec}))
        return self.objects[kind][name]

    def _add_pod(self, owner):
        template = owner["spec"]["template"]
        pod = self._add_child(owner, "Pod", template["metadata"]["labels"], template["spec"])
        pod["metadata"]["annotations"] = get_annotations(template)

    def _sync_deployment(self, deployment):
        spec, status = deployment["spec"], deployment.setdefault("status", {})
        status["observedGeneration"] = deployment["metadata"]["generation"]
        if spec.get("paused"):
            return
        sets = self._list_children(deployment, "ReplicaSet")
        new = next((item for item in sets if _strip_hash(item["spec"]["template"]) == spec["template"]), None)
        old = [item for item in sets if item is not new]
        old_pods = [pod for item in old for pod in self._list_children(item, "Pod")]
        pods = [pod for pod in (self._list_children(new, "Pod") if new else ()) if not is_stopping(pod)]
        available = [pod for pod in pods if is_pod_ready(pod) and self._get_age(pod) >= START_SECONDS + 2]
        stops_first = spec["strategy"]["type"] == "Recreate"
        for item in old if stops_first or len(available) == spec["replicas"] else ():
            item["spec"]["replicas"] = 0
        if new is None and not (stops_first and old_pods):
            template = copy.deepcopy(spec["template"])
            template["metadata"]["labels"]["pod-template-hash"] = compute_hash(template)
            new = self._add_child(
                deployment, "ReplicaSet", template["metadata"]["labels"], {"replicas": 0, "template": template}
            )
        if new and not (stops_first and old_pods):
            new["spec"]["replicas"] = spec["replicas"]
        remaining = [pod for pod in old_pods if not is_stopping(pod)]
        status.update(replicas=len(pods) + len(remaining), updatedReplicas=len(pods), availableReplicas=len(available))
        if new and not pods and old:
            status["conditions"] = []
        if new and len(available) == spec["replicas"] and not remaining:
            status["conditions"] = [{"type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable"}]
            for item in (item for item in old if not self._list_children(item, "Pod")):
                self.delete("ReplicaSet", get_name(item))

    def _sync_replica_set(self, replica_set):
        replica_set["status"] = {"observedGeneration": replica_set["metadata"]["generation"]}
        pods = [pod for pod in self._list_children(replica_set, "Pod") if not is_stopping(pod)]
        for pod in pods[replica_set["spec"]["replicas"] :]:
            self.delete("Pod", get_name(pod))
        if len(pods) < replica_set["spec"]["replicas"]:
            self._add_pod(replica_set)

    def _sync_cron_job(self, cron_job):
        if self.now % CRON_SECONDS == 0:
            for job in self._list_children(cron_job, "Job"):
                self.delete("Job", get_name(job))
            spec = cron_job["spec"]["jobTemplate"]["spec"]
            self._add_child(cron_job, "Job", spec["template"]["metadata"]["labels"], spec)

    def _sync_job(self, job):
        phases = [get_field(pod, "status", "phase") for pod in self._list_children(job, "Pod")]
        if not phases and not get_list(job, "status", "conditions"):
            self._add_pod(job)
        for phase, condition in (("Succeeded", "Complete"), ("Failed", "Failed")):
            if phase in phases:
                job["status"] = {"conditions": [{"type": condition, "status": "True"}]}

    # The kubelets

    def _get_age(self, pod):
        return self.now - self._times[get_name(pod)].get("started", self.now)

    def _sync_pod(self, pod):
        name, spec, times = get_name(pod), pod["spec"], self._times[get_name(pod)]
        container = spec["containers"][0]
        if is_stopping(pod):
            if self.now - times["deleted"] >= _get_delay(pod) + SHUTDOWN_SECONDS and name not in self.stuck_pods:
                del self.objects["Pod"][name]
        elif get_field(pod, "status", "phase") in ("Succeeded", "Failed"):
            pass
        elif not spec.get("nodeName") and self._is_repelled(pod):
            pod["status"] = {"phase": "Pending"}
        elif "absent" in container["image"]:
            self._set_status(pod, "Pending", {"waiting": {"reason": "ImagePullBackOff"}})
        elif self.now - self._pulled.setdefault(container["image"], self.now) < PULL_SECONDS:
            self._set_status(pod, "Pending", {"waiting": {"reason": "ContainerCreating"}})
        elif container.get("command", [""])[0].startswith("/.fairlead"):
            self._set_status(pod, "Failed", {"terminated": {"exitCode": 128, "reason": "StartError"}})
        else:
            if "started" not in times:
                times["started"] = self.now
                if get_label(pod, SERVICE_LABEL) == "migrate":
                    self._migrate(container["image"])
                for claim in list_writable_claims(spec) & self.objects["PersistentVolumeClaim"].keys():
                    self.objects["PersistentVolumeClaim"][claim]["spec"]["volumeName"] = claim
                self.started.append((get_label(pod, SERVICE_LABEL), container["image"]))
            self._run_container(pod, container)

    def _migrate(self, image):
        self.contents["db"].append(image)
        writers = (pod for pod in self.objects["Pod"].values() if "db" in list_writable_claims(pod["spec"]))
        self.migrations_without_database += not any(map(is_pod_ready, writers))

    def _run_container(self, pod, container):
        age = self._get_age(pod)
        running = {"running": {"startedAt": self._format_time()}}
        has_crashed = "crash" in container["image"]
        if pod["spec"].get("restartPolicy") == "Never" and age >= JOB_SECONDS:
            self._set_status(
                pod, "Failed" if has_crashed else "Succeeded", {"terminated": {"exitCode": int(has_crashed)}}
            )
        elif has_crashed and pod["spec"].get("restartPolicy") != "Never":
            self._set_status(pod, "Running", {"waiting": {"reason": "CrashLoopBackOff"}})
            last = {"terminated": {"exitCode": 1, "reason": "Error"}}
            pod["status"]["containerStatuses"][0].update(restartCount=int(age), lastState=last)
        elif age < START_SECONDS:
            self._set_status(pod, "Running", running)
        elif (
            not is_pod_ready(pod) and "statuscode" in str(container.get("startupProbe")) and self.front_page(pod) >= 500
        ):
            subject = {"kind": "Pod", "name": get_name(pod), "uid": pod["metadata"]["uid"]}
            message = f"Startup probe failed: statuscode: {self.front_page(pod)}"
            event = {"metadata": {"name": get_name(pod)}, "involvedObject": subject, "message": message}
            self.objects["Event"][get_name(pod)] = event
        elif not is_pod_ready(pod):
            self._set_status(pod, "Running", running, is_ready=True)
            for claim in list_writable_claims(pod["spec"]):
                self.data_images[claim].append(container["image"])

    def _set_status(self, pod, phase, state, is_ready=False):
        pod["spec"]["nodeName"] = "node-1"
        status = {"name": pod["spec"]["containers"][0]["name"], "state": state, "ready": is_ready, "started": is_ready}
        conditions = [{"type": "Ready", "status": str(is_ready)}]
        pod["status"] = {"phase": phase, "conditions": conditions, "containerStatuses": [status]}

    def _is_repelled(self, pod):
        def repels(one, other):
            terms = get_list(
                one, "spec", "affinity", "podAntiAffinity", "requiredDuringSchedulingIgnoredDuringExecution"
            )
            return any(matches(other["metadata"]["labels"], term["labelSelector"]["matchLabels"]) for term in terms)

        placed = (item for item in self.objects["Pod"].values() if item["spec"].get("nodeName"))
        return any(repels(pod, other) or repels(other, pod) for other in placed)

    def _check_writers(self):
        running = [pod for pod in self.objects["Pod"].values() if get_field(pod, "status", "phase") == "Running"]
        for pods in itertools.combinations(running, 2):
            for claim in set.intersection(*(list_writable_claims(pod["spec"]) for pod in pods)):
                if (claim, *(get_label(pod, SERVICE_LABEL) for pod in pods)) not in self._shared:
                    self.violations.append(f"{' and '.join(map(get_name, pods))} both write to {claim}")

    # The ingress

    def request(self, hostname):
        """Return the status of a site's front page, or None if the ingress keeps the request waiting."""
        ingress = self.objects["Ingress"].get(f"site-{hostname}")
        backend = ingress and ingress["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"]
        service = self.objects["Service"].get(backend)
        if service is None:
            return 404
        selected = (
            pod
            for pod in self.objects["Pod"].values()
            if matches(pod["metadata"]["labels"], service["spec"]["selector"])
        )
        serving = sorted(filter(is_pod_ready, selected), key=is_stopping)
        is_held = holding.SERVICE_ANNOTATIONS.items() <= get_annotations(service).items()
        if serving and not is_stopping(serving[0]):
            return self.front_page(serving[0])
        if serving and is_held:  # kube-proxy uses a stopping pod if there is no other, also during its shutdown.
            has_signal = self.now - self._times[get_name(serving[0])]["deleted"] >= _get_delay(serving[0])
            return 502 if has_signal else self.front_page(serving[0])
        return None if is_held else 503

    def _visit(self):
        if not self.visited:
            return
        self._waiting_since.append(self.now)
        status = self.request(self.visited)
        if status or self.now - self._waiting_since[0] >= holding.HOLD_SECONDS:
            self.visits[status or 502] += len(self._waiting_since)
            self.longest_wait = max(self.longest_wait, self.now - self._waiting_since[0])
            self._waiting_since = []


def _get_delay(pod):
    return get_field(pod["spec"]["containers"][0], "lifecycle", "preStop", "sleep", "seconds") or 0


def _strip_hash(template):
    labels = {key: value for key, value in template["metadata"]["labels"].items() if key != "pod-template-hash"}
    return {**template, "metadata": {**template["metadata"], "labels": labels}}
