"""PostgreSQL connections, locks and the leader's lease. Only this package imports psycopg, an optional dependency."""
