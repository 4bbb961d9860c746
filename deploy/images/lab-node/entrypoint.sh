#!/bin/sh
# Boots a lab node: Debian with its default Docker packages, in a privileged container. This script does only what the
# kernel and systemd do when a server boots, and what a container needs to behave like a server.
#
# These files can be added before the start, with a bind mount or `docker cp`:
#   /etc/docker/daemon.json              the configuration of dockerd
#   /usr/local/etc/resolv.conf           the DNS servers that the node receives at each boot, as if from DHCP
#   /usr/local/bin/fairlead-lab-runtime  an OCI runtime that becomes the default of dockerd
#
# Mount volumes at /var/lib/docker and /var/lib/containerd, because overlayfs cannot be nested. Mount a tmpfs at /run
# and /tmp. Arguments are passed to dockerd.
#
# To restart Docker, terminate dockerd in the node. To reboot the node, run `docker restart`. The node stops when
# dockerd has stopped, so allow 20 seconds for `docker stop`.
set -eu

# Mounts propagate between the node's containers only if the root mount is shared. On a server, systemd does this.
mount --make-rshared /

[ -s /etc/machine-id ] || tr -d - < /proc/sys/kernel/random/uuid > /etc/machine-id

# A container inherits the host's network settings, so restore the kernel's default. Then apply the node's sysctl
# files, but only the network settings, because all others are shared with the host.
echo 0 > /proc/sys/net/ipv4/ip_forward
sysctl --system --pattern '^net\.' > /dev/null || true # as on a server, an invalid line does not stop the boot

# Pods inherit this limit. If the host's containerd has LimitNOFILE=infinity, it is about one billion, and programs
# that size their tables by it run out of memory.
max_open_files=1048576
[ "$(ulimit -Hn)" -le "$max_open_files" ] || ulimit -n "$max_open_files"

# The host's Docker provides a DNS server on the loopback interface, which the node's containers cannot reach.
resolvers=/usr/local/etc/resolv.conf
[ ! -s "$resolvers" ] || cat "$resolvers" > /etc/resolv.conf

# A killed node leaves this file behind, and dockerd does not start while it exists.
rm -f /var/run/docker.pid

# On cgroup v2, a cgroup that contains processes cannot enable controllers for its children. `docker exec` can add a
# process at any time, so repeat both steps. A single write enables either all controllers or none.
delegate_controllers() {
    xargs -rn1 < /sys/fs/cgroup/cgroup.procs > /sys/fs/cgroup/node/cgroup.procs || true # a process may have exited
    sed 's/[^ ][^ ]*/+&/g' /sys/fs/cgroup/cgroup.controllers > /sys/fs/cgroup/cgroup.subtree_control
}
if [ -f /sys/fs/cgroup/cgroup.controllers ]; then
    mkdir -p /sys/fs/cgroup/node
    attempts=0
    until delegate_controllers 2> /run/cgroup-errors; do
        attempts=$((attempts + 1))
        if [ "$attempts" -ge 100 ]; then
            echo "Cannot enable the cgroup controllers: $(tail -n 1 /run/cgroup-errors)" >&2
            exit 1
        fi
        sleep 0.1
    done
fi

# containerd runs as a separate service, as it does with docker.service.
arguments="--containerd /run/containerd/containerd.sock"

# If the host is missing capabilities, runc cannot start privileged containers. The lab then adds a runtime that requests
# fewer. dockerd rejects a setting that is both in its file and on its command line, so the file takes precedence.
runtime=/usr/local/bin/fairlead-lab-runtime
if [ -x "$runtime" ] && ! grep -qs '"default-runtime"' /etc/docker/daemon.json; then
    arguments="$arguments --add-runtime fairlead=$runtime --default-runtime fairlead"
fi

# Restart the services when they exit, as systemd does. SIGTERM shuts down the node. The node also stops if dockerd
# fails with an error that is not a signal, for example because of an invalid setting.
while true; do containerd --log-level warn || sleep 1; done &
daemon=
stopping=
trap 'stopping=yes; kill -TERM "$daemon" 2>/dev/null || true' TERM INT
while true; do
    # Word splitting is intended. No argument contains a space.
    # shellcheck disable=SC2086
    dockerd $arguments "$@" &
    daemon=$!
    [ -z "$stopping" ] || kill -TERM "$daemon"
    code=0
    while kill -0 "$daemon" 2>/dev/null; do
        code=0
        wait "$daemon" || code=$? # a signal interrupts `wait` while dockerd is still running
    done
    if [ -n "$stopping" ] || { [ "$code" -ne 0 ] && [ "$code" -le 128 ]; }; then
        exit "$code"
    fi
    rm -f /var/run/docker.pid # left by a killed dockerd, whose containers may still be running
done
