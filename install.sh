#!/bin/sh
# Set up the CLI in this clone, and run `fairlead install` with the same arguments.
set -eu
root=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd -P)
(
    cd "$root"
    if ! deploy/environment.sh --check .venv || [ ! -e .venv/cli-ready ] ||
        [ -n "$(find pyproject.toml constraints.txt -newer .venv/cli-ready)" ]; then
        deploy/environment.sh --cli .venv >&2
        touch .venv/cli-ready
    fi
)
exec "$root/.venv/bin/fairlead" install "$@"
