# Reads the state of a server as KEY=VALUE lines, and changes nothing.

read_identity() { sed -n "s/.*\"$1\": *\"\([^\"]*\)\".*/\1/p" "$agent_dir/identity.json" 2>/dev/null || true; }
read_free_kib() { df -Pk "$1" 2>/dev/null | awk 'NR == 2 { print $4 }'; }
# Print the size and the free space of the controller's disk.
read_controller_disk_kib() { df -Pk "$controller_dir/" | awk 'NR == 2 { print $2, $4 }'; }

list_listening_ports() {
  cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | awk '$4 == "0A" { sub(/.*:/, "0x", $2); print $2 }' | xargs printf '%d\n'
  # Without its userland proxy, Docker may publish a port with only a firewall rule.
  docker ps --format '{{.Ports}}' 2>/dev/null | tr , '\n' | sed -n 's/.*:\([0-9]*\)->.*tcp/\1/p'
}

print_facts() {
  set +e
  # A short change from an interrupted run finishes first. A long one is awaited by the next change.
  [ -e "$work_dir/log" ] || flock -w 60 /var/lib true 2>/dev/null
  select_program controller
  [ -n "$(read_rollback_error)" ] || wait_for_updater controller 60
  printf 'rollback_error=%s\n' "$(read_rollback_error)"
  has_container "$controller-updater" && [ -e "$updater_dir/upgrade.json" ] && echo has_controller_updater=1
  echo "hostname=$(uname -n)"
  echo "system=$(uname -s)"
  echo "machine=$(uname -m)"
  echo "machine_id=$(cat /etc/machine-id 2>/dev/null)"
  echo "cpus=$(nproc)"
  echo "memory_kib=$(awk '/^MemTotal:/ { print $2 }' /proc/meminfo)"
  echo "free_kib=$(read_free_kib /var/lib)"
  echo "address=$(ip -4 route get 192.0.2.1 2>/dev/null | sed -n 's/.* src \([0-9.]*\).*/\1/p')"
  echo "addresses=$(ip -o address 2>/dev/null | awk '{ sub(/\/.*/, "", $4); print $4 }' | xargs)"
  echo "interfaces=$(list_interfaces | xargs)"
  echo "udp_ports=$(list_udp_ports | xargs)"
  has_wireguard && echo has_wireguard=1
  echo "ports=$(list_listening_ports | xargs)"
  echo "programs=$(for name in apt-get dnf docker flock; do has_program $name && echo $name; done | xargs)"
  docker_root=$(docker info --format '{{.DockerRootDir}}' 2>/dev/null)
  echo "docker_root=$docker_root"
  echo "docker_free_kib=$(read_free_kib "${docker_root:-/var/lib}")"
  [ -z "$docker_root" ] || echo "docker_version=$(docker version --format '{{.Server.Version}}')"
  has_systemd && ! is_docker_enabled && echo is_docker_disabled=1
  [ -e "$work_dir/docker-unfinished" ] && echo is_docker_unfinished=1
  [ -d "$work_dir/build" ] && echo has_build=1
  [ -e "$work_dir/import-unfinished" ] && echo is_import_unfinished=1
  has_components && echo has_components=1
  [ -d /var/lib/etcd/data/member ] && echo has_etcd_data=1
  echo "node_id=$(read_identity node_id)"
  echo "node_fleet=$(read_identity fleet_id)"
  has_node_policy && echo has_node_policy=1
  echo "agent_state=$(inspect_container fairlead-agent '{{.State.Status}}')"
  [ -e "$unit_dir/fairlead-agent.service" ] && echo has_agent_unit=1
  print_controller_facts
  return 0
}

# An uninstall or a failed installation leaves the default policy behind, which must not outrank --node-policy.
has_node_policy() { has_custom_policy || { [ -e "$agent_dir/policy.json" ] && [ -n "$(read_identity node_id)" ]; }; }
has_custom_policy() { [ -e "$agent_dir/policy.json" ] && [ "$(cat "$agent_dir/policy.json")" != '{"reboot": true}' ]; }

has_components() { [ -n "$(docker ps -aq --filter label=fairlead.component 2>/dev/null)" ]; }

print_controller_facts() {
  # A replaced controller stays idle, so its server counts as an ordinary node.
  if [ -s "$controller_dir/replaced-by" ]; then echo "replaced_by=$(head -n 1 "$controller_dir/replaced-by")"; return; fi
  [ -e "$controller_dir/takeover-unfinished" ] && echo is_takeover_unfinished=1
  if [ -d "$controller_dir" ]; then
    echo has_controller_data=1
    echo "controller_disk_kib=$(read_controller_disk_kib)"
    [ "$(stat -c %d "$controller_dir/")" = "$(stat -c %d /var/lib/)" ] || echo has_controller_disk=1
  fi
  [ -e "$controller_dir/fairlead.db" ] && echo has_database=1
  { [ -e "$controller_dir/database-url" ] || [ -e "$controller_dir/database-url-path" ]; } && echo has_postgres=1
  [ -e "$controller_dir/uninstalled" ] && echo is_uninstalled=1
  [ -e "$unit_dir/$controller.service" ] && echo has_controller_unit=1
  container=$(find_controller) || return
  inspect_container "$container" 'controller_state={{.State.Status}}
controller_image={{.Config.Image}}
controller_command={{join .Config.Cmd " "}}
{{range .Mounts}}{{if and (eq .Source .Destination) (eq .Source "'"$controller_dir"'")}}has_standard_mount=1{{end}}{{end}}'
  [ -e "$controller_dir/fairlead.db" ] && echo "controller_fleet=$(read_fleet "$(inspect_container "$container" '{{.Image}}')")"
}
