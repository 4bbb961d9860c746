#!/bin/sh
# Joins this server to a Fairlead fleet. `fairlead node provision` inserts the join command from `fairlead node token create`.
# This script contains a join token, so keep it readable only by root.
# It is safe to run again after an interruption, and deletes itself once the agent is running.

# Print why the server cannot join, unless the reason is the same as last time, and return 1.
report_blocker() {
  [ "$1" = "$last_reason" ] || echo "This server cannot join yet: $1."
  last_reason=$1
  return 1
}

@PACKAGES@

join() {
  # A node's name is permanent, and some servers receive their hostname from the network after boot.
  case $(uname -n) in
    '' | '(none)' | localhost | localhost.*)
      report_blocker "no hostname is set. Run 'hostnamectl set-hostname NAME' to set one" || return ;;
  esac
  if ! command -v docker >/dev/null; then
    { command -v apt-get || command -v dnf; } >/dev/null ||
      report_blocker "Docker is not installed. Install Docker to continue" || return
    install_docker || return 1
  fi
  docker info >/dev/null 2>&1 || report_blocker "Docker is not responding" || return
  # Once the agent has started, Docker keeps it running, and the agent manages everything else.
  case $(docker inspect --type container --format '{{.State.Status}}' fairlead-agent 2>/dev/null) in
    '' | created) docker rm --force fairlead-agent >/dev/null 2>&1 ;;
    *) return 0 ;;
  esac
  @JOIN@
}

last_reason=
until join; do
  # The join command exits with 78 (EX_CONFIG) after it reports a problem that waiting cannot fix.
  if [ $? -eq 78 ]; then
    echo "This server cannot join. Fix the problem above, then run a new command from 'fairlead node token create'." >&2
    exit 78
  fi
  sleep 10
done
rm -f /etc/fairlead/join.sh
echo "The Fairlead agent is running. Run 'docker logs fairlead-agent' to see its log."
