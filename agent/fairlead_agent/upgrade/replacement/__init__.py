"""The updater as the installer runs it, for `install --upgrade`, `install --web-port` and `node reconnect`.

The installer sends this code to the server, where the Python of the old container's image runs it. That image can be
from any release, so the only dependency outside the standard library is the Docker SDK.
"""
