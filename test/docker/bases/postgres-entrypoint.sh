#!/bin/bash
# Provides the documented behaviour of the official image's entry point that the deployments rely on. It cannot start as root.
set -eu
if [[ $1 == -* ]]; then set -- postgres "$@"; fi
if [[ $1 == postgres ]]; then
  mkdir -p "$PGDATA"
  chmod 00700 "$PGDATA"
  if [[ ! -s $PGDATA/PG_VERSION ]]; then
    user=${POSTGRES_USER:-postgres}
    database=${POSTGRES_DB:-$user}
    password=${POSTGRES_PASSWORD:-$(<"$POSTGRES_PASSWORD_FILE")}
    initdb --username "$user" --pwfile <(echo "$password")
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    # As in the official image, the first server has the given arguments but listens only on the default socket.
    pg_ctl start --options "$(printf '%q ' "${@:2}" -c listen_addresses=)"
    if [[ $database != postgres ]]; then createdb --username "$user" "$database"; fi
    pg_ctl stop
  fi
fi
exec "$@"
