"""The only part of the controller that the CLI may import: pure functions of a spec, which need no fleet."""
