#!/bin/sh
# Does what the entrypoint of Docker's image of PostgreSQL does with an empty directory and with an existing one.
set -e
if [ "$1" = postgres ]; then
  if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA" /var/run/postgresql
    chown -R postgres "$PGDATA" /var/run/postgresql
    chmod 700 "$PGDATA"
    exec su -s /bin/sh -- postgres "$0" "$@"
  fi
  if [ ! -s "$PGDATA/PG_VERSION" ]; then
    echo "${POSTGRES_PASSWORD:?}" > /var/run/postgresql/password
    initdb --username=postgres --pwfile=/var/run/postgresql/password --auth-host=scram-sha-256 --auth-local=trust \
      --encoding=UTF8 --no-locale --no-sync
    echo "listen_addresses = '*'" >> "$PGDATA/postgresql.conf"
    echo "host all all all scram-sha-256" >> "$PGDATA/pg_hba.conf"
  fi
fi
exec "$@"
