# Moves a lost controller to a node that stores its backup.

# Print the node's backups, the available controller images, and the agent's saved addresses. Argument: the fleet's ID.
print_takeover_facts() {
  echo "copies=$(ls "$agent_dir/copies/$1/controller" 2>/dev/null | xargs)"
  echo "versions=$(docker images --format '{{.Tag}}' fairlead/controller | xargs)"
  echo "endpoints=$(base64 -w 0 "$agent_dir/endpoints.json" 2>/dev/null)"
}

# Like `administer_controller`. Arguments: the image, the web port or an empty string, and then the command.
take_over() {
  new_image=$1 web_port=$2 input_mounts="-v $agent_dir:$agent_dir:ro"; shift 2
  # An existing container is idle or unconfirmed, and can have another image.
  remove_containers "name=^$controller\$"
  mkdir -p -m 700 "$controller_dir"
  touch "$controller_dir/takeover-unfinished"
  administer_controller stop "$new_image" "$@"
  if [ ! -e "$controller_dir/fairlead.db" ]; then
    finish_takeover
    rm -f "$controller_dir/controller.lock"
    remove_if_empty "$controller_dir"
  fi
}

finish_takeover() { rm -f "$controller_dir/takeover-unfinished"; }
