# lessor-server beside etcd: their responses, their speed and their memory.
# shellcheck shell=bash disable=SC2154

compare() {
    "$programs/examples/compare" "$@"
}

step_responses() {
    start_cluster lessor 1
    start_cluster etcd 4
    compare responses "$(url 1)" "$(url 4)" "${REQUESTS:-100000}" "${SEED:-0}"
}

# Each sample has a new cluster, and the servers take turns. ROWS and SERVERS choose others, such as `ROWS=put:1` or
# `SERVERS='lessor release etcd'`. The first server is compared with each of the others.
step_bench() {
    local row server rows servers
    read -ra rows <<<"${ROWS:-$(echo {grant,put,read,keep-alive}:{1,256} watch:{1,1000} lock:6 failover:1)}"
    read -ra servers <<<"${SERVERS:-lessor etcd}"
    [[ ${servers[*]} != *release* ]] || install_release
    for _ in $(seq "${ROUNDS:-5}"); do
        for row in "${rows[@]}"; do
            for server in "${servers[@]}"; do
                start_cluster "$server" 1 2 3
                sample "${row%:*}" "${row#*:}" >>"$work/$server-$row"
                stop_all
            done
        done
    done
    for server in "${servers[@]:1}"; do
        echo "row; medians of ${servers[0]} and $server; median, least and greatest ratio of a pair; median p99 in ms of each"
        for row in "${rows[@]}"; do
            paste -d ' ' "$work/"{"${servers[0]}","$server"}"-$row" | awk '{ print $1, $3, $1 / $3, $2, $4 }' >"$work/pairs"
            printf '%s; %s %s; %.2f %.2f %.2f; %s %s\n' "$row" "$(quantile 1 0.5)" "$(quantile 2 0.5)" \
                "$(quantile 3 0.5)" "$(quantile 3 0)" "$(quantile 3 1)" "$(quantile 4 0.5)" "$(quantile 5 0.5)"
        done
    done
}

# sample KIND CLIENTS. Requests go to the leader, where etcd is fastest.
sample() {
    local leader follower
    leader=$(leader)
    follower=$((leader % 3 + 1))
    case $1 in
        watch) compare watch "$(url "$leader")" "$(url $follower)" "$2" 3 ;;
        lock) compare lock "$2" 3 "$(url 1)" "$(url 2)" "$(url 3)" ;;
        failover)
            compare failover "$(url $follower)" 2 &
            sleep 1
            stop "$leader"
            wait $!
            ;;
        *) compare load "$(url "$leader")" "$1" "$2" 3 ;;
    esac
}

# quantile COLUMN FRACTION
quantile() {
    cut -d ' ' -f "$1" "$work/pairs" | sort -g | awk -v at="$2" '{ all[NR] = $1 } END { print all[1 + int((NR - 1) * at)] }'
}

step_memory() {
    memory etcd 0 100000
    memory lessor 0 100000 500000 1000000
}

# memory SERVER KEYS…
memory() {
    local server=$1 filled=0 keys member
    start_cluster "$server" 1 2 3
    for keys in "${@:2}"; do
        compare fill "$(url "$(leader)")" "$filled" "$keys"
        filled=$keys
        sleep 5
        for member in 1 2 3; do grep VmRSS "/proc/${pids[$member]}/status"; done |
            awk -v what="$server, $keys leased keys" '{ sum += $2 } END { printf "%s: %d MiB a member\n", what, sum / 3072 }'
    done
    stop_all
}
