"""Runs pip with Happy Eyeballs. Without it, pip waits 15 seconds for each IPv6 address if the network drops IPv6.

`deploy/environment.sh` runs this module before any dependency is installed.
"""

import runpy
from contextlib import suppress
from importlib import import_module

from fairlead_wire.util.happy_eyeballs import create_connection

if __name__ == "__main__":
    with suppress(ImportError):  # pip still works if a later version moves its copy of urllib3
        vars(import_module("pip._vendor.urllib3.util.connection"))["create_connection"] = create_connection
    runpy.run_module("pip", run_name="__main__", alter_sys=True)
