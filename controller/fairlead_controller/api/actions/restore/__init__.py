"""Previews, starts, confirms and undoes etcd restores and recoveries from quorum loss."""
