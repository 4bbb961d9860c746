#!/bin/sh
# What the tests use of Debian beside Docker: packet filters and network namespaces, a compiler for tiny images and for a shifted clock,
# a browser for the dashboard, and Prometheus' checker.
set -eu
missing=
for pair in nft:nftables iptables:iptables ip:iproute2 nsenter:util-linux gcc:gcc curl:curl mkfs.ext4:e2fsprogs \
    chromium:chromium; do
    command -v "${pair%%:*}" >/dev/null || missing="$missing ${pair##*:}"
done
[ -z "$missing" ] && command -v promtool >/dev/null && exit 0
apt-get update -qq
if ! command -v promtool >/dev/null; then
    # Debian 12 has it only in the server's package, which would start a service if it were installed.
    folder=$(mktemp -d)
    chown _apt "$folder"
    trap 'rm -rf "$folder"' EXIT
    (cd "$folder" && { apt-get download -qq promtool 2>/dev/null || apt-get download -qq prometheus; } && dpkg-deb -x ./*.deb .)
    install "$folder/usr/bin/promtool" /usr/local/bin/
fi
[ -z "$missing" ] && exit 0
echo "Installing$missing"
# shellcheck disable=SC2086 # a list of words
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $missing >/dev/null
