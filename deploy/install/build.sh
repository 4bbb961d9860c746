# Creates the image bundle on the controller's server, so that the workstation needs neither Docker nor Linux.
build_dir=$work_dir/build

run_cli() { "$build_dir/source/.venv/bin/fairlead" "$@"; }

# The cache is deleted without the server's lock, and that deletion continues after a lost connection.
lock_build() {
  [ -d "$build_dir" ] || return 0
  exec 8<"$build_dir"
  wait_for_lock 8
}

# Standard input is a tar archive of Fairlead's source. A resumed build reuses the cache.
receive_source() {
  lock_build
  rm -rf "$build_dir/source"
  mkdir -p "$build_dir/source"
  tar -xzC "$build_dir/source" --no-same-owner
}

# Arguments: the content of a netrc file or "", any mirror settings as NAME=VALUE, `--`, and options for `images bundle create`.
# Only the netrc file has credentials. It exists in memory, and only during the build.
build_bundle() {
  netrc_content=$1; shift
  while [ "$1" != -- ]; do export "${1?}"; shift; done
  shift
  export FAIRLEAD_CACHE="$build_dir/cache" XDG_CACHE_HOME="$build_dir/cache" GOPATH="$build_dir/go" LC_ALL=C.UTF-8
  export NEEDRESTART_SUSPEND=1 # Ubuntu would restart the user's services
  keep_controller_image
  run_apt update || true # waits for the updates of a first boot. An unrelated repository may be broken.
  cd "$build_dir/source"
  sh deploy/environment.sh --cli .venv
  if [ -n "$netrc_content" ]; then
    NETRC=$(mktemp -p /run)
    export NETRC
    trap 'rm -f "$NETRC"' EXIT
    printf '%s' "$netrc_content" >"$NETRC"
  fi
  run_cli bundle create "$@" --no-compress --out "$build_dir/bundle.tar"
}

read_built_bundle_bytes() { wc -c <"$build_dir/bundle.tar"; }

load_built_controller() {
  export LC_ALL=C.UTF-8
  run_cli bundle load "$build_dir/bundle.tar" controller
}

# The argument is an admin's context.
import_bundle() {
  FAIRLEAD_CONFIG=$(mktemp -dp /run)
  export FAIRLEAD_CONFIG FAIRLEAD_CONTEXT=admin LC_ALL=C.UTF-8
  trap 'rm -rf "$FAIRLEAD_CONFIG"' EXIT
  mkdir "$FAIRLEAD_CONFIG/contexts"
  printf '%s' "$1" >"$FAIRLEAD_CONFIG/contexts/admin.json"
  run_cli bundle import "$build_dir/bundle.tar"
}

# Print the bundle's kubectl in base64, or nothing if it is for another platform than the argument.
read_kubectl() {
  [ -e "$build_dir/bundle.tar" ] || return 0
  "$build_dir/source/.venv/bin/python" -c '
import base64, pathlib, sys
from fairlead_cli.bundle.reader import Bundle
print(base64.b64encode(Bundle(pathlib.Path(sys.argv[1])).read_program("kubectl", sys.argv[2])).decode())' \
    "$build_dir/bundle.tar" "$1"
}

# A released bundle leaves no build on the server that would show an interrupted restore.
mark_import_unfinished() { mkdir -p "$work_dir"; touch "$work_dir/import-unfinished"; }

# These directories have most of the cache's files. A resumed installation needs only the images and programs.
remove_build_tools() {
  lock_build
  for name in go-build go-modules toolchain python pip uv; do remove_paths "$build_dir/cache/$name"; done
}

remove_build_cache() {
  lock_build
  remove_paths "$build_dir"
  remove_if_empty "$work_dir"
}

remove_build() {
  remove_paths "$work_dir/log" "$work_dir/import-unfinished"
  remove_build_cache
}
