#!/bin/sh
# Install the Debian packages that the test suites need in addition to Docker: firewall, namespace and disk tools, a C compiler
# for test images and the shifted clock, Chromium for the dashboard, promtool, npm, Knot DNS, HAProxy and the PostgreSQL
# server. `make test` and `make test-merge` need none of them.
set -eu
missing=
for pair in nft:nftables conntrack:conntrack iptables:iptables ip:iproute2 nsenter:util-linux gcc:gcc curl:curl mkfs.ext4:e2fsprogs \
    mkfs.xfs:xfsprogs chromium:chromium ssh:openssh-client npm:npm haproxy:haproxy sysctl:procps; do
    command -v "${pair%%:*}" >/dev/null || missing="$missing ${pair##*:}"
done
ls /usr/lib/postgresql/*/bin/initdb >/dev/null 2>&1 || missing="$missing postgresql"
# The end-to-end tests run install.sh as a user who may not be able to read another Python.
/usr/bin/python3 -c 'import ensurepip' 2>/dev/null || missing="$missing python3-venv"
[ -z "$missing" ] && command -v promtool >/dev/null && command -v knotd >/dev/null && exit 0
apt-get update -qq
# Unpack the next two programs, because installing their packages would start a server.
download_dir=$(mktemp -d)
chown _apt "$download_dir"
trap 'rm -rf "$download_dir"' EXIT
if ! command -v promtool >/dev/null; then
    # On Debian 12, promtool is part of the prometheus package.
    (cd "$download_dir" && { apt-get download -qq promtool 2>/dev/null || apt-get download -qq prometheus; } && dpkg-deb -x ./prom*.deb .)
    install "$download_dir/usr/bin/promtool" /usr/local/bin/
fi
if ! command -v knotd >/dev/null; then
    (cd "$download_dir" && apt-get download -qq knot && dpkg-deb -x ./knot_*.deb .)
    libraries=$(dpkg-deb -f "$download_dir"/knot_*.deb Depends)
    DEBIAN_FRONTEND=noninteractive apt-get satisfy -y -qq --no-install-recommends "$libraries" >/dev/null
    install "$download_dir/usr/sbin/knotd" /usr/local/bin/
fi
[ -z "$missing" ] && exit 0
echo "Installing$missing"
case "$missing" in *postgresql*)
    # The tests start their own servers. Without this setting, the package creates one and starts it at every boot.
    mkdir -p /etc/postgresql-common/createcluster.d
    echo "create_main_cluster = false" >/etc/postgresql-common/createcluster.d/fairlead-tests.conf
esac
# shellcheck disable=SC2086 # split the list into arguments
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $missing >/dev/null
