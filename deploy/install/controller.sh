# Creates, upgrades and administers the controller, in the container that the manual installation also uses.
controller_options="--pull never --network host --security-opt label=disable -v $controller_dir:$controller_dir"

# An interrupted installer of version 0.3.0 can have left only the replacement.
find_controller() {
  for name in "$controller" "$controller-next"; do has_container "$name" && echo "$name" && return; done
  return 1
}

# Print the fleet's ID, generation with lineage, and endpoint, or nothing before `init`. The controller may be stopped.
# After a change of the endpoints, the port on which the controller listens follows.
read_fleet() {
  docker run --rm $controller_options --entrypoint "$python" "$1" -Sc "
import json, sqlite3
query = sqlite3.connect('file:$controller_dir/fairlead.db?mode=ro', uri=True).execute
columns = [column[1] for column in query('PRAGMA table_info(fleet)')]
generation = 'generation || lineage' if 'lineage' in columns else 'generation'
addresses = 'addresses_json' if 'addresses_json' in columns else 'NULL'
row = columns and query(f'SELECT id, {generation}, fleet_endpoint, {addresses} FROM fleet').fetchone()
if row:
    listen_ports = json.loads(row[3] or '{}').get('listen_ports') or []
    print(*row[:3], *listen_ports[1:])"
}

# Arguments: the image, the address of a new fleet, and any web port. The first admin's key is discarded with its container.
ensure_fleet() {
  fleet=
  [ ! -e "$controller_dir/fairlead.db" ] || fleet=$(read_fleet "$1")
  if [ -z "$fleet" ]; then
    mkdir -p -m 700 "$controller_dir"
    docker run --rm $controller_options "$1" init --address "$2" --context-file /dev/shm/admin.json >/dev/null
  fi
  start_controller "$1" "${3-}"
  read_fleet "$1"
}

start_controller() {
  rm -f "$controller_dir/uninstalled"
  case $(find_controller) in
    '') docker create --name "$controller" --restart always --label fairlead.controller=true $controller_options \
      $log_options "$1" serve ${2:+--web-port "$2"} >/dev/null ;;
    *-next) docker rename "$controller-next" "$controller" ;;
  esac
  docker start "$controller" >/dev/null
}

# Print the context of an admin. Its key exists only in memory on this server.
issue_context() {
  docker exec "$controller" sh -ec 'd=$(mktemp -dp /dev/shm); trap "rm -r $d" EXIT
    fairlead-controller admin-cert --name admin --context-file "$d/admin.json" >/dev/null; cat "$d/admin.json"'
}

read_encryption_key() { [ ! -e "$controller_dir/seal.key" ] || base64 "$controller_dir/seal.key"; }

# Run a command with a container's image and mounts. Arguments: the container, options for Docker, and then the command.
run_beside() {
  original=$1 options=$2; shift 2
  docker run --rm --pull never --network host --security-opt label=disable --volumes-from "$original" $options \
    "$(inspect_container "$original" '{{.Image}}')" "$@"
}

# Print the path of a new backup. The daily backups' retention does not apply to its name.
back_up_controller() {
  backup=$controller_dir/before-$1-$(date -u +%Y%m%dT%H%M%SZ).db
  run_beside "$controller" '' backup --out "$backup" >/dev/null
  echo "$backup"
}

# The containerd image store cannot run an image by its ID once it has lost its last tag.
keep_controller_image() {
  if has_container "$controller"; then docker tag "$(inspect_container "$controller" '{{.Image}}')" fairlead/controller:running; fi
}

load_controller_image() { keep_controller_image; docker load --quiet >/dev/null; }
read_image_id() { docker image inspect --format '{{.Id}}' "$1" 2>/dev/null || true; }

# If the controller has the image in the argument, start the controller and print "current".
start_controller_if_current() {
  if [ "$(inspect_container "$(find_controller)" '{{.Image}}')" = "$(read_image_id "$1")" ]; then
    start_controller "$1"
    echo current
  fi
}

# The installer reads the controller's version from its tag, so a new container must have that tag too.
require_unmoved_controller_tag() {
  image=$(inspect_container "$(find_controller)" '{{.Config.Image}}')
  [ "$(read_image_id "$image")" = "$(inspect_container "$(find_controller)" '{{.Image}}')" ] ||
    fail "$image is not the image that the controller runs. Run the command with --upgrade first"
}

# Run a `fairlead-controller` command. Standard input is a tar archive of its input files.
# Arguments: "stop" if the controller must not run meanwhile, the image for a new server, and then the command.
# Prints the exit code, and then the command's output, its output file and its JSON result as one line of base64 each.
administer_controller() {
  # The idle container of a replaced controller has missed the fleet's upgrades.
  [ ! -s "$controller_dir/replaced-by" ] || remove_containers "name=^$controller\$"
  # While a rollback fails, the updater uses the database. It has the old controller's image and mounts.
  owner=$controller
  [ -z "$(read_rollback_error)" ] || owner=$controller-updater
  mode=$1 image=$2 code=0 was_running=$(inspect_container "$owner" '{{.State.Running}}' || true); shift 2
  transfer=$(mktemp -dp /run)
  trap 'rm -rf "$transfer"; [ "$was_running" != true ] || docker start "$owner" >/dev/null' EXIT
  trap 'exit 1' PIPE HUP INT TERM
  tar -xC "$transfer"
  [ -e "$transfer/complete" ] || fail "the upload was interrupted"
  has_new_key=
  if [ -e "$transfer/seal.key" ] && [ -e "$controller_dir/seal.key" ]; then
    [ "$(base64 "$transfer/seal.key")" = "$(read_encryption_key)" ] || fail "$controller_dir/seal.key is another encryption key"
  elif [ -e "$transfer/seal.key" ]; then
    mkdir -p -m 700 "$controller_dir"
    install -m 600 "$transfer/seal.key" "$controller_dir/seal.key"
    has_new_key=1
  fi
  transfer_options="-v $transfer:/transfer -e FAIRLEAD_RESULT_FILE=/transfer/result"
  if has_container "$owner"; then
    [ "$mode" != stop ] || docker stop -t 20 "$owner" >/dev/null
    run_beside "$owner" "$transfer_options" "$@" >"$transfer/log" 2>&1 || code=$?
  else
    docker run --rm $controller_options ${input_mounts-} $transfer_options "$image" "$@" >"$transfer/log" 2>&1 || code=$?
  fi
  # A wrong key must not block the next attempt.
  if [ -n "$has_new_key" ] && [ ! -e "$controller_dir/fairlead.db" ]; then rm "$controller_dir/seal.key"; fi
  if [ "$mode" = stop ] && [ "$code" = 0 ]; then
    was_running=
    if [ "$owner" = "$controller" ]; then start_controller "$image" "${web_port-}"; else finish_rollback; fi
  fi
  echo "$code"
  for file in log out result; do [ ! -e "$transfer/$file" ] || base64 -w 0 "$transfer/$file"; echo; done
}
