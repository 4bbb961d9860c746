# Reads a server's interfaces and routes, and tests which server responds at an address. Changes nothing.

# Print ADDRESS=INTERFACE for each IPv4 address, except those of VPNs and other tunnels.
list_interfaces() {
  ip -o -4 address show up scope global 2>/dev/null | while read -r _ interface _ address _; do
    ip -d -o link show dev "$interface" | grep -Eq 'POINTOPOINT|NOARP| tun type ' || echo "${address%/*}=$interface"
  done
}

# Print the networks that the pod and Service CIDRs must not overlap, as KEY=VALUE lines.
print_used_networks() {
  set +e
  for version in 4 6; do
    printf 'routes%s=%s\n' $version "$(ip -j -$version route show table all 2>/dev/null)"
    printf 'addresses%s=%s\n' $version "$(ip -j -$version address 2>/dev/null)"
  done
  echo "resolvers=$(cat /etc/resolv.conf /run/systemd/resolve/resolv.conf 2>/dev/null | awk '$1 == "nameserver" { printf "%s ", $2 }')"
  echo "docker_networks=$(print_docker_networks 2>/dev/null | grep -Eo '([0-9]+\.){3}[0-9]+/[0-9]+' | xargs)"
  echo "cni_files=$(find /etc/cni/net.d/ -type f 2>/dev/null | xargs)"
}

# Some of Docker's networks have no route on the server, and its address pools are for future networks.
print_docker_networks() {
  grep -Eo '"(bip|base)" *: *"[^"]*"' /etc/docker/daemon.json
  docker info --format '{{json .DefaultAddressPools}}'
  docker network ls --quiet | xargs -r docker network inspect --format '{{range .IPAM.Config}}{{.Subnet}} {{end}}'
}

# Print the IPv4 address from which this server reaches a host. An agent chooses its node's address in the same way.
find_source_address() {
  destination=$(getent ahostsv4 "$1" | awk 'NR == 1 { print $1 }')
  ip -4 route get "${destination:-$1}" 2>/dev/null | sed -n 's/.* src \([0-9.]*\).*/\1/p'
}

# Print both ends of each established TCP connection, the local end first, or "untested".
list_connections() {
  if ! has_program ss; then echo untested; return; fi
  ss -Htn state established | awk '{ print $3, $4 }' | sed 's/\[::ffff:\([0-9.]*\)\]/\1/g'
}

# Connect to each HOST/PORT argument, and print the connections. They stay open, so that the other end can list them too.
hold_connections() {
  if ! has_program bash || ! has_program timeout; then echo untested; return; fi
  for endpoint; do
    timeout 8 bash -c 'exec 3<>"/dev/tcp/$0"; sleep 30 &' "$endpoint" </dev/null >/dev/null 2>&1 &
  done
  wait
  list_connections
}

# In FIPS mode, the kernel refuses to load the module.
has_wireguard() {
  [ ! -d /sys/module/wireguard ] || return 0
  ! grep -qsx 1 /proc/sys/crypto/fips_enabled || return 1
  modules=/lib/modules/$(uname -r)
  modprobe --dry-run wireguard 2>/dev/null || grep -qs '/wireguard\.ko' "$modules/modules.dep" "$modules/modules.builtin"
}

list_udp_ports() {
  cat /proc/net/udp /proc/net/udp6 2>/dev/null | awk '$2 ~ /:/ { sub(/.*:/, "0x", $2); print $2 }' | xargs printf '%d\n'
}
