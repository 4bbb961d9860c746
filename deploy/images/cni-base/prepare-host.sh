#!/bin/sh
# Prepares the host for CNI plugins, then runs the pod runtime's command.
set -eu
image_plugins=${IMAGE_PLUGINS:-/usr/local/lib/cni}
host_plugins=${HOST_PLUGINS:-/opt/cni/bin}
# The checksums prove which files are Fairlead's. The agent reads them when the node is removed.
checksums=.fairlead-plugins

install_plugin() {
    name=${1##*/}
    if [ -e "$name" ] || [ -L "$name" ]; then
        if cmp -s "$1" "$name" || ! grep -qsxF "$(sha256sum "$name")" "$checksums"; then return; fi
    fi
    (cd "$image_plugins" && sha256sum "$name") >>"$checksums"
    # Without the sync, a power loss could leave a truncated file that looks like another program's.
    install "$1" "$checksums.new" && sync "$checksums" "$checksums.new" && mv "$checksums.new" "$name"
}

# With forwarding, the kernel drops the default route of every interface whose accept_ra is 1.
enable_ipv6_forwarding() {
    for settings in /proc/sys/net/ipv6/conf/*; do
        case ${settings##*/} in all | default | lo | veth* | docker* | br-????????????) continue ;; esac
        if grep -qsx 1 "$settings/accept_ra" && grep -qsx 0 "$settings/forwarding"; then
            echo 2 >"$settings/accept_ra"
        fi
    done
    grep -qx 1 /proc/sys/net/ipv6/conf/all/forwarding || echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
}

# `ptp` does not wait for duplicate address detection on the host's end of a pod's link, so a new pod would have no
# IPv6 gateway for up to 2 s. The plugin has no option for this. Interfaces that already exist keep their setting.
disable_duplicate_address_detection() {
    echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
}

cd "$host_plugins"
for plugin in "$image_plugins"/*; do
    install_plugin "$plugin" || echo "Cannot install the CNI plugin ${plugin##*/} in $host_plugins." >&2
done
cd /
if [ -n "${DUAL_STACK:-}" ]; then
    enable_ipv6_forwarding
    disable_duplicate_address_detection || echo "Cannot disable duplicate address detection for pods." >&2
fi
exec "$@"
