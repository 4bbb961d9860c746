"""The files that the CLI keeps on the user's machine: contexts, recovery files and the origin of images."""
