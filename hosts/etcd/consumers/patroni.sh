# Patroni with two PostgreSQL servers, on three members. Node N has its API on port 2478N and its database on 2479N.
# shellcheck shell=bash disable=SC2154

# The shortest that Patroni allows. Each fault lasts longer.
patroni_ttl=20
postgres=''

step_patroni() {
    install_packages postgresql strace
    install_python pip
    # PostgreSQL refuses to run as root, and its user may be unable to read the checkout.
    postgres=$(mktemp -d)
    "$cache/venv/bin/pip" install --quiet --disable-pip-version-check --target "$postgres/lib" 'patroni[etcd3]==4.1.5' psycopg2-binary
    local as_user=() binaries=(/usr/lib/postgresql/*/bin) member
    if [ $EUID = 0 ]; then
        chown postgres "$postgres"
        as_user=(setpriv --reuid postgres --regid postgres --clear-groups)
    fi
    start_cluster lessor 1 2 3
    start_patroni 1
    await 120 'node 1 to be the primary' has_role 1 primary
    start_patroni 2
    await 120 'node 2 to replicate' has_role 2 replica
    sql 1 'create table kept as select 7 as row'
    await 30 'the row at node 2' has_row 2

    member=$(leader)
    stop "$member"
    keeps_primary "member $member, the leader, is killed"
    start_member "$member"
    await 60 'the member to return' is_healthy "$member"

    member=$(leader)
    background strace strace -f -o /dev/null -p "${pids[$member]}" -e trace=fsync,fdatasync \
        -e inject=fsync,fdatasync:delay_enter=60s
    keeps_primary "the disk of member $member, the leader, hangs"
    [ "$(leader)" != "$member" ] || fail "member $member still leads, so its disk did not hang"
    stop strace

    local start=$SECONDS
    stop_node 1
    await 90 'node 2 to take over' has_role 2 primary
    has_row 2 || fail 'the row is lost'
    echo "patroni: node 2 is the primary $((SECONDS - start)) s after node 1 was killed"
}

keeps_primary() {
    local end=$((SECONDS + patroni_ttl + 10))
    while [ $SECONDS -lt $end ]; do
        has_role 1 primary || fail "node 1 is no longer the primary while $1"
        sleep 0.5
    done
    ! grep -i 'demot' "$work/patroni-1.log" || fail "node 1 was demoted while $1"
    echo "patroni: node 1 stays the primary while $1"
}

start_patroni() {
    cat >"$postgres/$1.yml" <<YAML
scope: test
name: node$1
restapi: { listen: "127.0.0.1:2478$1", connect_address: "127.0.0.1:2478$1" }
etcd3: { hosts: ["127.0.0.1:24710", "127.0.0.1:24720", "127.0.0.1:24730"] }
watchdog: { mode: "off" }
bootstrap: { dcs: { ttl: $patroni_ttl, loop_wait: 2, retry_timeout: 9 } }
postgresql:
  listen: "127.0.0.1:2479$1"
  connect_address: "127.0.0.1:2479$1"
  bin_dir: ${binaries[-1]}
  data_dir: $postgres/data-$1
  pgpass: $postgres/pgpass-$1
  parameters: { unix_socket_directories: $postgres }
  pg_hba: ["local all all trust", "host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"]
  authentication: { superuser: { username: postgres }, replication: { username: replicator } }
YAML
    background "patroni-$1" "${as_user[@]}" env -C "$postgres" HOME="$postgres" PYTHONPATH="$postgres/lib" \
        /usr/bin/python3 -m patroni "$1.yml"
}

has_role() {
    curl --silent --fail --max-time 5 "http://127.0.0.1:2478$1/$2" >/dev/null
}

sql() {
    "${binaries[-1]}/psql" --quiet --no-psqlrc -At --host 127.0.0.1 --port "2479$1" --username postgres --command "$2"
}

has_row() {
    [ "$(sql "$1" 'select row from kept' 2>/dev/null)" = 7 ]
}

stop_node() {
    [ -z "${pids[patroni-$1]:-}" ] || stop "patroni-$1"
    local file=$postgres/data-$1/postmaster.pid
    [ ! -f "$file" ] || kill -s QUIT "$(head -n 1 "$file")" || true
}

stop_postgres() {
    [ -n "$postgres" ] || return 0
    stop_node 1
    stop_node 2
    sleep 1
    rm -rf "$postgres"
    postgres=''
}
