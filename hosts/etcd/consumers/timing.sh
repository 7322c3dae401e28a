# What scenarios predict, measured on real clusters (docs/reference/measurements.md#simulated-and-real-times).
# shellcheck shell=bash disable=SC2154,SC2034

# Each sample has a new cluster, and the servers take turns.
step_timing() {
    local question server
    for question in failover takeover expiry; do
        for _ in $(seq "${ROUNDS:-5}"); do
            for server in lessor etcd; do
                "time_$question" $server >>"$work/$question-$server"
                stop_all
            done
        done
        for server in lessor etcd; do
            echo "$question on $server, in s: $(sort -g "$work/$question-$server" | paste -sd ' ')"
        done
    done
    step_sessions
}

# From the leader's death to the next write.
time_failover() {
    local leader
    start_cluster "$1" 1 2 3
    sleep "3.$RANDOM"
    leader=$(leader)
    stop "$leader"
    seconds_until try_call $((leader % 3 + 1)) lease/grant '{"TTL": 10}'
}

# From the holder's death until the standby has the lock, as in scenarios/standby-takes-over.toml.
time_takeover() {
    local client
    start_cluster "$1" 1 2 3
    rm -f "$work"/{holder,standby}.log
    for client in holder standby; do
        background $client etcdctl --endpoints "$(url 1),$(url 2),$(url 3)" lock --ttl 10 x
        sleep 2
    done
    sleep "$((1 + RANDOM % 10)).$RANDOM"
    if ! has_lock holder || has_lock standby; then fail 'the first client is not the only holder'; fi
    stop holder
    seconds_until has_lock standby
}

# From the leader's death until a key is gone, as in scenarios/failover-extends-a-lease.toml.
time_expiry() {
    local leader flags=(--election-timeout 5000 --heartbeat-interval 500)
    start_cluster "$1" 1 2 3
    leader=$(leader)
    await 10 'a grant' try_call "$leader" lease/grant '{"ID": 7, "TTL": 2}' 2
    expect OK etcdctl --endpoints "$(url "$leader")" put --lease 7 k v
    sleep 1
    stop "$leader"
    seconds_until lacks_key $((leader % 3 + 1))
}

has_lock() {
    grep -q '^x/' "$work/$1.log"
}

lacks_key() {
    try_call "$1" kv/range '{"key": "aw==", "serializable": true}' && ! grep -q kvs "$work/response"
}

# try_call MEMBER METHOD REQUEST [SECONDS]. A request that was forwarded to a dead leader hangs, so the timeout is short.
try_call() {
    curl --silent --fail --max-time "${4:-0.1}" --data "$3" "$(url "$1")/v3/$2" >"$work/response"
}

seconds_until() {
    local start=$EPOCHREALTIME deadline=$((SECONDS + 90))
    until "$@"; do
        [ $SECONDS -lt $deadline ] || fail "waited 90 s for: $*"
        sleep 0.02
    done
    awk "BEGIN { printf \"%.2f\\n\", $EPOCHREALTIME - $start }"
}
