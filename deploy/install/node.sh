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
  start_command=start
  # The identity is not checked, because the agent of a failed installation may have enrolled since the preview.
  if [ -n "$1" ] && ! has_custom_policy && [ "$1" != "$(cat "$agent_dir/policy.json" 2>/dev/null)" ]; then
    (umask 077; mkdir -p "$agent_dir"; printf '%s\n' "$1" >"$agent_dir/policy.json")
    start_command=restart # an agent reads its policy only when it starts
  fi
  if has_container fairlead-agent; then
    docker "$start_command" fairlead-agent >/dev/null
    # An interrupted enrollment can finish only with its own token.
    for _ in $(seq 60); do [ ! -e "$agent_dir/identity.json" ] || return 0; sleep 1; done
    docker rm --force fairlead-agent >/dev/null
  fi
  printf '%s\n' "$2" | sh >/dev/null
}

read_log() { docker logs --tail 8 "$1" 2>&1 || true; }
