"""The machine that runs the CLI: its browser, child processes, and the data files that ship with Fairlead."""
