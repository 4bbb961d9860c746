# `fairlead install` sends all files in this directory to a server, and calls one function as root, with `set -eu`.
# Every function is safe to repeat. The last line of standard error is the reason for a failure.
export PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin:/opt/bin:/snap/bin"
export LC_ALL=C DOCKER_HOST=unix:///var/run/docker.sock
unset DOCKER_CONTEXT
umask 022
agent_dir=/var/lib/fairlead
controller=fairlead-controller
controller_dir=/var/lib/fairlead-controller
work_dir=/var/lib/fairlead-install
python=/opt/fairlead/bin/python
unit_dir=/etc/systemd/system
# The driver is named, because some default drivers, such as journald, reject these options.
log_options="--log-driver json-file --log-opt max-size=10m --log-opt max-file=3"

fail() { echo "$1" >&2; exit 1; }
has_program() { command -v "$1" >/dev/null; }
has_systemd() { [ -d /run/systemd/system ]; }
inspect_container() { docker container inspect --format "$2" "$1" 2>/dev/null; }
has_container() { inspect_container "$1" '{{.Id}}' >/dev/null; }
print_job_status() { printf 'status: %s\n' "$(tail -n 1 "$work_dir/log" 2>/dev/null | tr -d '\r' | grep -a . || echo "$1")"; }

# A function keeps running after a lost connection, so the next one must wait. Locking a directory leaves no file.
lock_server() {
  exec 9</var/lib
  wait_for_lock 9
}

# The argument is a file descriptor.
wait_for_lock() {
  if flock -n "$1"; then return; fi
  until flock -n "$1"; do print_job_status "waiting for another Fairlead command"; sleep 1; done
  echo "status: running"
}

# Run a long function. It writes to a file, so that a lost connection does not stop it.
run_job() {
  mkdir -p "$work_dir"
  (trap '' HUP INT; "$@") </dev/null >"$work_dir/log" 2>&1 &
  job=$!
  while kill -0 "$job" 2>/dev/null; do print_job_status starting; sleep 1; done
  wait "$job" || fail "$(tail -n 3 "$work_dir/log" | tr '\r\n' '  ')(see $work_dir/log)"
  rm "$work_dir/log"
  rmdir "$work_dir" 2>/dev/null || true
}
