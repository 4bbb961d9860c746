"""Runs PostgreSQL under a write load in the StatefulSet `db`, and checks its rows."""

from fairlead_testing.lab.workloads import eventually

POD = "db-0"
START = "rm -f $PGDATA/postmaster.pid; pg_ctl start --silent --log /tmp/log || { cat /tmp/log >&2; exit 1; }"
AMCHECK = "pg_amcheck --install-missing --heapallindexed postgres >&2"
IS_BALANCED = "select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)"


def build_server_script(initdb_options, scale=1):
    """Return a pod's script, which creates /tmp/ready before the load starts. Each unit of `scale` adds 15 MiB."""
    # With one client, rows are committed in the order of their IDs.
    return f"""set -e
[ -d $PGDATA ] || initdb --data-checksums --no-sync -c unix_socket_directories=/tmp -c jit=off \
    -c checkpoint_timeout=30s {initdb_options}
{START}
psql -c 'select from pgbench_history limit 0' || {{
    pgbench --initialize --quiet --scale {scale}
    psql -c 'alter table pgbench_history add id serial'
}}
touch /tmp/ready
pgbench --no-vacuum --rate 100 --time 86400
"""


def query(lab, sql):
    """Wait until the database is available, and run a statement once."""
    has_started = ("exec", POD, "--", "test", "-e", "/tmp/ready")
    eventually(lambda: lab.kubectl.try_run(*has_started).ok, "the database has started")
    return lab.kubectl("exec", POD, "--", "psql", "-Atc", sql)


def record_rows(lab):
    """Return a query for the rows that are committed now, and its result. A restore reuses the IDs of lost rows."""
    last = eventually(lambda: query(lab, "select max(id) from pgbench_history"), "the database has rows")
    sql = f"select count(*), max(mtime) from pgbench_history where id <= {last}"
    return sql, query(lab, sql)
