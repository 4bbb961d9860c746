#!/bin/sh
# Creates the passwords, the database URL and the encryption key for compose.yaml. Existing files are kept.
set -eu
umask 077
cd "$(dirname "$0")"
mkdir -p secrets
chmod 700 secrets
cd secrets

for file in database-password replication-password; do
    [ -s "$file" ] || od -An -N24 -tx1 /dev/urandom | tr -d ' \n' >"$file"
    # PostgreSQL's user must read the file in its container. On the host, the directory protects the file.
    chmod 644 "$file"
done
[ -s seal.key ] || head -c 32 /dev/urandom | base64 >seal.key
# Controllers use the first server that accepts writes. The replica is first, so that it is preferred once promoted.
[ -s database-url ] || cat >database-url <<URL
postgresql://fairlead:$(cat database-password)@postgres-replica,postgres-primary/fairlead
URL
echo "The secrets are in $PWD. Copy seal.key to another machine. Backups cannot be restored without it."
