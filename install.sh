#!/bin/sh
# Set up the CLI in this clone, and run `fairlead install` with the same arguments.
set -eu
root=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd -P)
(
    cd "$root"
    if ! deploy/environment.sh --check .venv || [ ! -e .venv/ready ] ||
        [ -n "$(find pyproject.toml constraints.txt -newer .venv/ready)" ]; then
        UV_COMPILE_BYTECODE=0 deploy/environment.sh .venv >&2
        touch .venv/ready
    fi
)
exec "$root/.venv/bin/fairlead" install "$@"
