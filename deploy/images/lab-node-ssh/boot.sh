#!/bin/sh
# Boots systemd in a privileged container, after protecting the parts of the kernel that are shared with the host.
#
# The container needs the mounts and files of a lab node, `--cgroupns=private`, `--tty` for the console, and
# `--restart=on-failure` for reboots.
set -eu
state=/run/lab

# A failed boot powers the server off. With any other exit code, Docker would repeat the boot forever.
trap 'echo "The server did not boot." >&2; exit 0' EXIT

fail() { echo "$1" >&2; exit 1; }

# Replace a sysctl with a regular file. Arguments: its path below /proc/sys, and its value.
shadow_sysctl() {
    echo "$2" > "$state/${1##*/}"
    mount --bind "$state/${1##*/}" "/proc/sys/$1"
}

# Masking units is not enough, because PID 1 itself raises fs.nr_open and fs.file-max.
protect_kernel() {
    mount --bind /proc/sys /proc/sys
    mount --bind /proc/sys/net /proc/sys/net # stays writable, because the server has its own network namespace
    mount -o remount,bind,ro /proc/sys
    mount -o remount,bind,ro /sys
    # The kubelet exits unless it can set these sysctls. They start at 0, so that no server depends on the host's values.
    for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
        kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
        shadow_sysctl "$name" 0
    done
}

# Docker has created copies of the host's device files.
remove_devices() {
    rm -rf /dev/tty?* /dev/vcs* /dev/input /dev/watchdog* /dev/rtc* /dev/rfkill /dev/vsock /dev/autofs
    find /dev -type b ! -name 'loop*' | while read -r device; do
        grep -q "^$device .* btrfs " /proc/mounts || rm "$device" # the kubelet looks up the device of a Btrfs mount
    done
}

create_identity() {
    shadow_sysctl kernel/random/boot_id "$(cat /proc/sys/kernel/random/uuid)"
    [ -s /etc/machine-id ] || tr -d - < /proc/sys/kernel/random/uuid > /etc/machine-id
    [ -s /etc/ssh/ssh_host_ed25519_key ] || ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
}

# networkd takes over the addresses that the host's Docker assigned, and resolved uses the host's DNS servers.
configure_network() {
    echo 0 > /proc/sys/net/ipv4/ip_forward # a container inherits the host's value
    mkdir -p /run/systemd/network
    ip -4 -oneline address show scope global | while read -r _ interface _ address _; do
        {
            printf '%s\n' '[Match]' "Name=$interface" '[Network]' "Address=$address" LinkLocalAddressing=no
            gateway=$(ip -4 route show default dev "$interface" | cut -d ' ' -f 3)
            if [ -n "$gateway" ]; then
                echo "Gateway=$gateway"
                sed -n 's/^nameserver /DNS=/p' /usr/local/etc/resolv.conf
            fi
        } > "/run/systemd/network/10-$interface.network"
    done
    umount /etc/resolv.conf
    rm -rf /run/systemd/resolve # after the first boot, Docker follows the link and creates its mount point here
    ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
}

# On cgroup v2, a cgroup with processes cannot enable controllers for its children, and systemd does not try again.
# `docker exec` adds its process to the root cgroup until the controllers are enabled.
delegate_controllers() {
    mkdir -p /sys/fs/cgroup/init.scope
    for _ in $(seq 100); do
        xargs -rn1 < /sys/fs/cgroup/cgroup.procs > /sys/fs/cgroup/init.scope/cgroup.procs || true # one may have exited
        sed 's/[^ ][^ ]*/+&/g' /sys/fs/cgroup/cgroup.controllers > /sys/fs/cgroup/cgroup.subtree_control && return
        sleep 0.1
    done
    fail "Cannot enable the cgroup controllers."
}

if grep -qv ':/$' /proc/self/cgroup; then
    fail "systemd would manage the host's cgroups. Create the container with --cgroupns=private."
fi
mkdir -p "$state"
protect_kernel
remove_devices
create_identity
configure_network
[ ! -f /sys/fs/cgroup/cgroup.controllers ] || delegate_controllers
mount --make-rshared / # systemd omits this in a container
exec env container=docker /usr/lib/systemd/systemd
