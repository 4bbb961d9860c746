#!/bin/sh
# Runs PostgreSQL for compose.yaml, and creates its data directory at the first start.
# Usage: postgres.sh primary | postgres.sh replica PRIMARY_HOST
# Passwords are read from files and never appear in arguments or in the environment.
set -eu
umask 077
unfinished=$PGDATA.unfinished
passfile=$PGDATA.pgpass

create_primary() {
    initdb --pgdata "$unfinished" --encoding UTF8 --locale C --auth reject
    cat >"$unfinished/pg_hba.conf" <<RULES
local all         postgres           peer
host  fairlead    fairlead   samenet scram-sha-256
host  replication replicator samenet scram-sha-256
RULES
    postgres --single -D "$unfinished" --exit_on_error=on --log_min_error_statement=panic postgres >/dev/null <<SQL
CREATE ROLE fairlead LOGIN PASSWORD '$(cat /run/secrets/database-password)'
CREATE ROLE replicator LOGIN REPLICATION PASSWORD '$(cat /run/secrets/replication-password)'
CREATE DATABASE fairlead OWNER fairlead
SQL
}

create_replica() {
    cat >"$passfile" <<PASSWORDS
*:*:*:replicator:$(cat /run/secrets/replication-password)
PASSWORDS
    pg_basebackup --pgdata "$unfinished" --write-recovery-conf --checkpoint fast --no-password \
        --dbname "host=$1 user=replicator passfile=$passfile application_name=replica"
}

if [ ! -d "$PGDATA" ]; then
    rm -rf "$unfinished"
    "create_$1" "${2:-}"
    mv "$unfinished" "$PGDATA"
fi
# The primary confirms a commit only after the replica has stored it. A promoted replica waits for no other server.
[ "$1" = primary ] && standby=replica || standby=
exec postgres --listen_addresses='*' --wal_keep_size=1GB --synchronous_standby_names="$standby"
