# Runs the agent's updater, which replaces a container and rolls back if the new one fails.
# Docker restarts the updater after a reboot. The first argument of a function, if any, is "agent" or "controller".

select_program() {
  if [ "$1" = controller ]; then container=$controller; else container=fairlead-agent; fi
  updater=$container-updater
  updater_dir=$work_dir/$1-updater
}

# Wait for an earlier replacement or an agent upgrade. The second argument is the timeout in seconds.
wait_for_updater() {
  select_program "$1"
  deadline=$(($(date +%s) + $2))
  while [ "$(inspect_container "$updater" '{{.State.Running}}')" = true ]; do
    [ "$(date +%s)" -lt "$deadline" ] || return 1
    echo "status: waiting for $updater to finish"
    sleep 1
  done
}

# More arguments: the request as JSON, and the size of the updater's code, which is on standard input.
start_updater() {
  select_program "$1"
  # An updater that a user has stopped must finish first, because only its record leads back to the old container.
  [ ! -e "$updater_dir/upgrade.json" ] || docker start "$updater" >/dev/null 2>&1 || true
  wait_for_updater "$1" 300 || fail "$updater has not finished. Check \`docker logs $updater\`"
  # An interrupted installer of version 0.3.0 can have left only NAME-next.
  has_container "$container" || docker rename "$container-next" "$container" 2>/dev/null ||
    fail "the container $container is missing. Run \`fairlead install\` or \`fairlead node add\` for the server"
  docker rm "$updater" >/dev/null 2>&1 || true
  rm -rf "$updater_dir"
  mkdir -p -m 700 "$updater_dir"
  cat >"$updater_dir/code.zip"
  [ "$(wc -c <"$updater_dir/code.zip")" = "$3" ] || fail "the upload was interrupted"
  sync "$updater_dir/code.zip" "$updater_dir" "$work_dir"
  unit_options=
  if [ -e "$unit_dir/$container.service" ]; then
    unit_options="--privileged --pid host -v $unit_dir:$unit_dir"
    # `systemctl link` leaves the unit's file in another directory.
    unit=$(readlink -f "$unit_dir/$container.service")
    [ ! -L "$unit_dir/$container.service" ] || unit_options="$unit_options -v $unit:$unit:ro"
  fi
  docker run --detach --name "$updater" --restart always --pull never --network host --security-opt label=disable \
    $log_options --label "fairlead.$1=true" --volumes-from "$container" -v /var/run/docker.sock:/var/run/docker.sock \
    -v "$updater_dir:/updater" $unit_options --entrypoint "$python" "$(inspect_container "$container" '{{.Image}}')" \
    /updater/code.zip /updater "$container" "$2" >/dev/null
}

# Print how often the updater has crashed, or "removed", and then its record.
read_updater() {
  select_program "$1"
  restarts=$(inspect_container "$updater" '{{.RestartCount}}') || restarts=removed
  echo "$restarts"
  cat "$updater_dir/upgrade.json" 2>/dev/null || true
}

# Print why the controller's updater cannot restore the database, or nothing. `docker exec` can fail on a full disk.
read_rollback_error() {
  pid=$(inspect_container "$controller-updater" '{{.State.Pid}}') || return 0
  cat "/proc/$pid/root/dev/shm/fairlead-rollback-error" 2>/dev/null || true
}

# After a user has restored the database, the stopped updater only has to start the old controller.
finish_rollback() {
  select_program controller
  touch "$updater_dir/aborted"
  rm -f "$updater_dir/prepared"
  sync "$updater_dir"
  docker start "$updater" >/dev/null
  wait_for_updater controller 300 || fail "$updater has not finished. Check \`docker logs $updater\`"
  remove_updater controller
}

read_updater_log() { select_program "$1"; read_log "$updater"; }

# The second argument is the record's ID.
pass_trial() { select_program "$1"; printf %s "$2" >"$updater_dir/upgrade.passed"; }

remove_updater() {
  select_program "$1"
  # An updater with a record removes itself. The name can then belong to an agent upgrade.
  [ -e "$updater_dir/upgrade.json" ] || docker rm --force "$updater" >/dev/null
  rm -rf "$updater_dir"
  remove_if_empty "$work_dir"
}
