# Prepares Docker and starts the agent.

is_docker_enabled() {
  systemctl is-enabled --quiet docker.service 2>/dev/null || [ -L "$unit_dir/multi-user.target.wants/docker.service" ]
}

# The settings come first, so that Docker needs no restart. An existing Docker keeps its settings.
install_and_configure_docker() {
  touch "$work_dir/docker-unfinished"
  mkdir -p /etc/docker
  [ -s /etc/docker/daemon.json ] || cat >/etc/docker/daemon.json <<'END'
{
  "live-restore": true,
  "log-opts": {"max-size": "50m", "max-file": "3"},
  "default-ulimits": {"nofile": {"Name": "nofile", "Soft": 1048576, "Hard": 1048576}}
}
END
  # A daemon that a package starts must not inherit the lock.
  # The installation can conflict with packages that a user has installed after an earlier failure.
  install_docker 9<&- || docker version >/dev/null 2>&1
  rm "$work_dir/docker-unfinished"
}

ensure_docker() {
  if ! has_program docker || [ -e "$work_dir/docker-unfinished" ]; then run_job install_and_configure_docker; fi
  if has_systemd; then
    is_docker_enabled || systemctl enable --quiet docker.service
    systemctl start docker.service
  fi
  docker version --format '{{.Server.Version}}'
}

# Arguments: the node policy or "", and the join command. A new token replaces one that has expired unused.
start_agent() {
  if [ -n "$1" ] && [ ! -e "$agent_dir/policy.json" ]; then
    (umask 077; mkdir -p "$agent_dir"; printf '%s\n' "$1" >"$agent_dir/policy.json")
  fi
  if has_container fairlead-agent; then
    docker start fairlead-agent >/dev/null
    # An interrupted enrollment can finish only with its own token.
    for _ in $(seq 60); do [ ! -e "$agent_dir/identity.json" ] || return 0; sleep 1; done
    docker rm --force fairlead-agent >/dev/null
  fi
  printf '%s\n' "$2" | sh >/dev/null
}

require_no_updater() {
  [ "$(inspect_container fairlead-agent-updater '{{.State.Running}}')" != true ] || fail "an agent upgrade is in progress. Run the command again when it ends"
}

# Give the agent another controller address. After a reboot, only the copy may be left.
set_agent_controller() {
  require_no_updater
  has_container fairlead-agent || docker rename fairlead-agent-next fairlead-agent ||
    fail "the agent's container is missing. Run a new join command on the server"
  image=$(inspect_container fairlead-agent '{{.Config.Image}}') id=$(inspect_container fairlead-agent '{{.Image}}')
  [ "$(read_image_id "$image")" = "$id" ] || image=$id  # a moved tag must not change the version
  copy_container fairlead-agent "$image" --controller "$1"
  docker stop -t 20 fairlead-agent >/dev/null
  require_no_updater  # the agent can have started one since
  # An agent ignores a --controller that equals its saved arguments, but the fleet can return to its first address.
  [ ! -e "$agent_dir/endpoints.json" ] || sed -i '/"arguments": \[$/,/^ *\]/s/^    ".*"/    ""/' "$agent_dir/endpoints.json"
  # A prepared upgrade would create the container with the old address. The agent prepares it again.
  ! grep -qs '^ "phase": "switch"' "$agent_dir/upgrade.json" || rm "$agent_dir/upgrade.json"
  docker rm fairlead-agent >/dev/null
  docker rename fairlead-agent-next fairlead-agent
  docker start fairlead-agent >/dev/null
}

read_log() { docker logs --tail 8 "$1" 2>&1 || true; }
