import contextlib, os, psycopg2

def query(statement, *values):
    with contextlib.closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection, connection:
        cursor = connection.cursor()
        cursor.execute(statement, values)
        return [row[0] for row in cursor] if cursor.description else []
