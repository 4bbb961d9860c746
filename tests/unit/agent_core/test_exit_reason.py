"""Which log line is reported as a component's exit reason. The logs are real output with long lines truncated."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from fairlead_agent.machine.exit_reason import extract_exit_reason, is_same_reason, is_transient


@dataclass(frozen=True)
class Case:
    """A component's log and the exit reason that is expected from it.

    `is_transient` means that the next start may succeed without any change on this node.
    """

    id: str
    log: str
    reason: str
    is_transient: bool = False


CASES = (
    Case(
        "etcd, unknown flag",
        """\
flag provided but not defined: -frobnicate
Usage:

  etcd [flags]
    Start an etcd server.

  etcd --config-file
    Path to the server configuration file. Note that if a configuration file is provided, other command line flags and
    Duration-typed fields (for example --heartbeat-interval, --election-timeout,
""",
        "flag provided but not defined: -frobnicate",
    ),
    Case(
        "etcd, wrong value",
        'invalid value "abc" for flag -quota-backend-bytes: parse error\nUsage:\n\n  etcd [flags]\n',
        'invalid value "abc" for flag -quota-backend-bytes: parse error',
    ),
    Case(
        "etcd, refused by itself",
        """\
{"level":"info","ts":"2026-12-18T16:47:25.177130Z","caller":"embed/etcd.go:146","msg":"configuring client listeners"}
{"level":"info","ts":"2026-12-18T16:47:25.178001Z","caller":"embed/etcd.go:424","msg":"closed etcd server"}
{"level":"fatal","ts":"2026-12-18T16:47:25.178169Z","caller":"etcdmain/etcd.go:157","msg":"discovery failed","error":\
"error parsing CompactionRetention: time: unknown unit \\"x\\" in duration \\"1x\\"","stacktrace":"go.etcd.io/etcd\\n"}
""",
        'error parsing CompactionRetention: time: unknown unit "x" in duration "1x"',
    ),
    Case(
        "CoreDNS, a zone with a typo",
        """\
maxprocs: Leaving GOMAXPROCS=2: CPU quota undefined
plugin/file: failed to parse file "/etc/zones/z" for origin example.internal. with error /etc/zones/z: dns: bad A A: \
"192.0.2.300" at line: 4:27
""",
        'plugin/file: failed to parse file "/etc/zones/z" for origin example.internal. with error /etc/zones/z: '
        'dns: bad A A: "192.0.2.300" at line: 4:27',
    ),
    Case(
        "CoreDNS, an address that is not here",
        """\
maxprocs: Leaving GOMAXPROCS=2: CPU quota undefined
Listen: listen tcp 203.0.113.9:53: bind: cannot assign requested address
""",
        "Listen: listen tcp 203.0.113.9:53: bind: cannot assign requested address",
    ),
    Case(
        "CoreDNS, asked by itself",
        """\
maxprocs: Leaving GOMAXPROCS=2: CPU quota undefined
.:53 on 172.30.2.12
CoreDNS-1.14.7
linux/amd64, go1.26.8,
[ERROR] plugin/errors: 2 www.example.com. A: read udp 172.30.2.12:41718->172.30.2.12:53: i/o timeout
[FATAL] plugin/loop: Loop (172.30.2.12:38182 -> 172.30.2.12:53) detected for zone ".", see https://coredns.io/plugins/loop
""",
        'plugin/loop: Loop (172.30.2.12:38182 -> 172.30.2.12:53) detected for zone ".", '
        "see https://coredns.io/plugins/loop",
    ),
    Case(
        "CoreDNS, restarted after it had run for long",
        """\
[ERROR] plugin/errors: 2 www.example.com. A: read udp 172.30.2.12:41718->172.30.2.1:53: i/o timeout
[INFO] SIGTERM: Shutting down servers then terminating
maxprocs: Leaving GOMAXPROCS=2: CPU quota undefined
Corefile:3 - Error during parsing: Unknown directive 'nosuch'
maxprocs: Leaving GOMAXPROCS=2: CPU quota undefined
""",
        "Corefile:3 - Error during parsing: Unknown directive 'nosuch'",
    ),
    Case(
        "flannel, a configuration that is none",
        """\
I1218 17:06:59.258376   11806 main.go:229] CLI flags config: {etcdEndpoints:http://127.0.0.1:4001 etcdPrefix:/x}
E1218 17:06:59.302476   11806 main.go:251] Failed to create SubnetManager: error parsing subnet config: invalid input
""",
        "Failed to create SubnetManager: error parsing subnet config: invalid input",
    ),
    Case(
        "flannel, while nobody answers",
        """\
I1218 17:06:49.363837   11558 kube.go:139] Waiting 10m0s for node controller to sync
E1218 17:07:01.949296   11866 reflector.go:205] "Failed to watch" err="failed to list *v1.Node: Get \\"http://127.0.0.1:1/\
api/v1/nodes?limit=500\\": dial tcp 127.0.0.1:1: connect: network is unreachable" logger="UnhandledError" type="*v1"
""",
        'Failed to watch: failed to list *v1.Node: Get "http://127.0.0.1:1/api/v1/nodes?limit=500": '
        "dial tcp 127.0.0.1:1: connect: network is unreachable",
        is_transient=True,
    ),
    Case(
        "apiserver, unknown plugin, started again already",
        """\
I1218 17:18:51.302104    4228 options.go:261] external host was not specified, using 192.0.2.1
E1218 17:18:51.309616    4228 run.go:72] "command failed" err="enable-admission-plugins plugin \\"Nosuch\\" is unknown"
E1218 17:18:52.028116    4229 options.go:205] The manifest file is empty, ignoring.
""",
        'enable-admission-plugins plugin "Nosuch" is unknown',
    ),
    Case(
        "apiserver, while etcd is away",
        """\
W1218 17:18:28.408618    1504 logging.go:55] [core] [Channel #1 SubChannel #2] grpc: addrConn.createTransport failed to
E1218 17:18:30.238314    1504 run.go:72] "command failed" err="error creating storage factory: etcd grpc connection \
not ready: context deadline exceeded"
""",
        "error creating storage factory: etcd grpc connection not ready: context deadline exceeded",
        is_transient=True,
    ),
    Case(
        "controller-manager, unknown flag",
        """\
Usage:
  kube-controller-manager [flags]

Debugging flags:

      --contention-profiling   Enable block profiling, if profiling is enabled

Error: unknown flag: --frobnicate
""",
        "unknown flag: --frobnicate",
    ),
    Case(
        "controller-manager, while nobody answers",
        """\
E1218 17:19:52.393020    6236 run.go:72] "command failed" err="unable to load configmap based request-header-client-ca-\
file: Get \\"http://127.0.0.1:1/api/v1/namespaces/kube-system/configmaps/x\\": dial tcp 127.0.0.1:1: connect: refused"
""",
        "unable to load configmap based request-header-client-ca-file: "
        'Get "http://127.0.0.1:1/api/v1/namespaces/kube-system/configmaps/x": dial tcp 127.0.0.1:1: connect: refused',
        is_transient=True,
    ),
    Case(
        "kube-proxy, an address instead of a range",
        """\
E1218 17:18:03.986847     723 run.go:72] "command failed" err="failed validate: KubeProxyConfiguration.NodePort\
Addresses[0]: Invalid value: \\"172.30.2.12\\": must be a valid CIDR or one of \
the keywords 'primary', 'localhost', 'all'"
""",
        'failed validate: KubeProxyConfiguration.NodePortAddresses[0]: Invalid value: "172.30.2.12": '
        "must be a valid CIDR or one of the keywords 'primary', 'localhost', 'all'",
    ),
    Case(
        "kubelet, wrong values",
        """\
I1218 17:18:04.890819     846 server.go:257] "Effective KubeletConfiguration" config=<
	address: 0.0.0.0
	volumeStatsAggPeriod: 1m0s
 >
E1218 17:18:04.895778     846 run.go:72] "command failed" err=<
	failed to validate kubelet configuration, error: [
	maxPods (--max-pods) -5 must not be a negative number]
 >
""",
        "failed to validate kubelet configuration, error: [ maxPods (--max-pods) -5 must not be a negative number]",
    ),
    Case(
        "HAProxy, unknown word",
        """\
[NOTICE]   (1) : path to executable is /usr/sbin/haproxy
[ALERT]    (1) : config : parsing [/t/bad.cfg:2] : unknown keyword 'nosuch' in 'frontend' section
[ALERT]    (1) : config : Error(s) found in configuration file : /t/bad.cfg
[ALERT]    (1) : config : Fatal errors found in configuration.
""",
        "config : parsing [/t/bad.cfg:2] : unknown keyword 'nosuch' in 'frontend' section",
    ),
    Case(
        "cri-dockerd, unknown flag",
        """\
Usage:
  cri-dockerd [flags]

Flags:
      --streaming-bind-addr string              The address to bind the CRI streaming server to. If not specified, it
      --version                                 Prints the version of cri-dockerd
time="2026-12-18T17:07:08Z" level=fatal msg="unknown flag: --frobnicate"
""",
        "unknown flag: --frobnicate",
    ),
    Case(
        "cri-dockerd, while Docker is away",
        """\
time="2026-12-18T17:07:08Z" level=info msg="Start docker client with request timeout 0s"
time="2026-12-18T17:07:08Z" level=fatal msg="failed to get docker version from dockerd: Cannot connect to the Docker \
daemon at unix:///var/run/docker.sock. Is the docker daemon running?"
""",
        "failed to get docker version from dockerd: Cannot connect to the Docker daemon at "
        "unix:///var/run/docker.sock. Is the docker daemon running?",
        is_transient=True,
    ),
)


@pytest.mark.parametrize("row", CASES, ids=lambda row: row.id)
def test_exit_reason_is_extracted_from_log(row: Case) -> None:
    assert extract_exit_reason(row.log) == row.reason
    assert extract_exit_reason(row.log * 3) == row.reason, "also when it has ended several times"
    assert is_transient(row.reason) is row.is_transient


def test_exit_reasons_differing_only_in_numbers_are_equal() -> None:
    reason = 'Loop (127.0.0.1:55953 -> :53) detected for zone ".", see https://coredns.io/plugins/loop#troubleshooting'
    assert is_same_reason(reason, reason.replace("55953", "40116"))
    assert not is_same_reason(reason, reason.replace("detected", "guessed"))


@pytest.mark.parametrize("line", ['{"msg": "no level"}', "{broken", '{"a":' + "[" * 20_000], ids=lambda line: line[:8])
def test_json_line_in_another_format_is_plain_text(line: str) -> None:
    assert extract_exit_reason(line).startswith(line[:7])
