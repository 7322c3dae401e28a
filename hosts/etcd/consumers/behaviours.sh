# Confirms on real etcd what `lessor_etcd_sim::etcd_simulation` imitates.
# shellcheck shell=bash disable=SC2154

# Runs the probes of the differential tests on etcd and on Linux, and compares them with their transcripts.
step_probes() {
    local test=(cargo test --locked --quiet --workspace --test simulation)
    "${test[@]}" --no-run
    start_cluster etcd 1 2 3
    PROBE_ADDRESS=$(url 1 | cut -d / -f 3) PROBE_OTHERS="${pids[2]} ${pids[3]}" "${test[@]}" -- --ignored probes::
}

# These behaviours need faults or backlogs that the probe does not have.
step_behaviours() {
    install_packages strace
    start_cluster etcd 1 2 3
    local behaviour
    for behaviour in ping-policy watch-headers failover-reads stalled-leader; do
        "confirm_${behaviour//-/_}"
        echo "behaviours: etcd has $behaviour"
    done
}

# post MEMBER PATH JSON [CURL-OPTION…]
post() {
    curl --silent --max-time 20 --data "$3" "${@:4}" "$(url "$1")/v3/$2"
}

# The preface, empty settings, and five pings without a stream.
confirm_ping_policy() {
    local ping='\0\0\10\6\0\0\0\0\0pingping' address
    address=$(url 1)
    exec 3<>"/dev/tcp/127.0.0.1/${address##*:}"
    printf 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0' >&3
    # shellcheck disable=SC2059
    printf "$ping$ping$ping$ping$ping" >&3
    timeout 10 cat <&3 >"$work/pings" || true
    exec 3<&-
    grep -aq too_many_pings "$work/pings" || fail 'etcd has not sent GOAWAY'
}

confirm_watch_headers() {
    local events header last
    post 1 'kv/put?[1-1100]' '{"key":"dw=="}' >/dev/null
    events=$(post 1 watch '{"create_request":{"key":"dw==","start_revision":1}}' --max-time 3 | grep '"events"' | sed -n 1p) || true
    header=$(grep -oE '"revision":"[0-9]+' <<<"$events" | tr -cd 0-9)
    last=$(grep -oE '"mod_revision":"[0-9]+' <<<"$events" | tail -n 1 | tr -cd 0-9)
    [ "$header" -gt "$last" ] || fail "the header has revision $header, and the last event $last"
}

confirm_failover_reads() {
    local old
    old=$(leader)
    kill -STOP "${pids[$old]}"
    expect 'etcdserver: leader changed' post $((old % 3 + 1)) kv/range '{"key":"dw=="}'
    kill -CONT "${pids[$old]}"
    await 30 "member $old to return" is_healthy "$old"
}

confirm_stalled_leader() {
    local old
    stop_all
    start_cluster etcd 1 2 3
    old=$(leader)
    post "$old" lease/grant '{"TTL":8,"ID":8}' >/dev/null
    post "$old" lease/grant '{"TTL":60,"ID":9}' >/dev/null
    background renewer etcdctl --endpoints "$(url "$old")" lease keep-alive 8
    # The fsync that hangs must be that of the log, not that of the backend's next commit.
    sleep 1
    background strace strace -f -o /dev/null -p "${pids[$old]}" -e trace=fsync,fdatasync \
        -e inject=fsync,fdatasync:delay_enter=60s
    await 30 'the disk of the leader to hang' is_stalled "$old"
    # The gateway does not always pass the error on.
    expect '^$|"code":2,.*not a primary lessor' post "$old" lease/keepalive '{"ID":9}'
    await 20 'the renewed lease to expire' has_expired $((old % 3 + 1)) 8
}

# has_expired MEMBER LEASE
has_expired() {
    [[ $(post "$1" lease/timetolive "{\"ID\":$2}") == *'"TTL":"-1"'* ]]
}

is_stalled() {
    ! post "$1" kv/put '{"key":"dw=="}' --max-time 2 >/dev/null
}
