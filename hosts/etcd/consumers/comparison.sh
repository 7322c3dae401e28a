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

# Each sample has a new cluster, and the two servers alternate. Clients talk to the leader, where etcd is fastest.
step_bench() {
    local kind clients server
    for _ in $(seq "${ROUNDS:-3}"); do
        for kind in grant put keep-alive; do
            for clients in 1 256; do
                for server in lessor etcd; do
                    start_cluster $server 1 2 3
                    compare load "$(url "$(leader)")" $kind $clients 3 >>"$work/$server-$kind-$clients"
                    stop_all
                done
            done
        done
    done
    echo 'request clients lessor/s etcd/s ratio lessor-p99-ms etcd-p99-ms'
    for kind in grant put keep-alive; do
        for clients in 1 256; do
            echo "$kind $clients $(median 1 lessor) $(median 1 etcd) $(median 2 lessor) $(median 2 etcd)" |
                awk '{ printf "%s %d %d %d %.2f %s %s\n", $1, $2, $3, $4, $3 / $4, $5, $6 }'
        done
    done
    memory etcd 0 100000
    memory lessor 0 100000 500000 1000000
}

median() {
    cut -d ' ' -f "$1" "$work/$2-$kind-$clients" | sort -n | awk '{ all[NR] = $1 } END { print all[int((NR + 1) / 2)] }'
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
