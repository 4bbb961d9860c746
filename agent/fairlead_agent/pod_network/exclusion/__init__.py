"""Takes this node out of service while its pods cannot reach the other nodes."""
