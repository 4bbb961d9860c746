"""Updates of a cluster's programs: the daily check for newer patches, and the undo of a failed update."""
