# Counts the sessions that each fault costs on real clusters. It needs root, for network namespaces.
# shellcheck shell=bash disable=SC2154,SC2153,SC2034

# The sessions of a cluster share one election, so each round has new clusters. They run side by side.
step_sessions() {
    local faults=${FAULTS:-none kill power_loss long_power_loss pause isolate cut_clients freeze_follower freeze_leader kill_all stop stop_each}
    local rounds=${ROUNDS:-5} round server fault name failed=()
    install_packages iproute2 nftables
    unshare --net true || fail 'cannot create a network namespace; run as root'
    : >"$work/sessions"
    for round in $(seq "$rounds"); do
        for fault in $faults; do
            for server in lessor etcd; do
                # The PID namespace ends a cluster's processes with it.
                PROGRAMS=$programs SERVER=$server FAULT=$fault ROUND=$round ROUNDS=$rounds RESULTS=$work/sessions \
                    background "$fault-$server-$round" \
                    unshare --net --pid --mount-proc --kill-child hosts/etcd/consumers/run sessions-of-cluster
                # About seven clusters run at a time. Many more would starve the servers on two cores.
                sleep 12
            done
        done
    done
    for name in "${!pids[@]}"; do
        wait "${pids[$name]}" || failed+=("$name")
        unset "pids[$name]"
    done
    awk -F ': ' '!total[$1] { cells[++count] = $1 }
        { lost[$1] += $2; total[$1] += $3; parts[$1] = parts[$1] " " $2 }
        END { for (i = 1; i <= count; i++) { c = cells[i]; print c ": " lost[c] " of " total[c] " lost; by cluster:" parts[c] } }
    ' "$work/sessions"
    [ ${#failed[@]} = 0 ] || fail "these clusters have failed, and are not counted: ${failed[*]}"
}

# One fault on one cluster. Only step_sessions runs this.
step_sessions_of_cluster() {
    local launcher=launch_member cells=({pings,no_pings}-{5,10,20,30}) sessions=() copies=6
    local cell copy session leader follower term
    local -A renews=()
    prepare_network
    start_cluster "$SERVER" 1 2 3
    [ "$SERVER" != lessor ] || cells+=(native-10)
    for cell in "${cells[@]}"; do
        for copy in $(seq $copies); do
            sessions+=("$cell-$copy")
            background "$cell-$copy" hold_session "${cell%-*}" "${cell#*-}" ${#sessions[@]} "$copy"
        done
    done
    # A fixed wait, because waiting for a renew would tie the fault to its phase.
    sleep 23
    for session in "${sessions[@]}"; do
        is_renewing "$session" 1 || fail "$session does not renew before the fault"
    done

    leader=$(leader)
    follower=$(follower)
    term=$(term_at "$follower")
    "fault_$FAULT"
    # Responses that were in flight at the fault must not count.
    sleep 1
    for session in "${sessions[@]}"; do renews[$session]=$(count_renews "$session"); done
    sleep 45
    for cell in "${cells[@]}"; do count_lost "$cell"; done >"$work/counts"
    check_cluster
    cat "$work/counts" >>"$RESULTS"
}

# Members share an address, so a connection that one dials is marked by the group ID of its process.
prepare_network() {
    [ -z "$(ip link show up)" ] || fail 'this is not a new network namespace; run the step sessions'
    ip link set lo up
    nft 'table ip faults {
        chain marks { type filter hook output priority 0; ct state new ct mark set skgid map { 2471: 1, 2472: 2, 2473: 3 }; }
        chain drops { type filter hook input priority 0; }
    }'
}

# launch_member MEMBER COMMAND…
launch_member() {
    [ "$SERVER" != lessor ] || set -- "$@" --listen-native-url "http://127.0.0.1:247${1}2"
    exec setpriv --regid "247$1" --clear-groups "${@:2}"
}

# hold_session pings|no_pings|native TTL NUMBER COPY
hold_session() {
    # etcdctl takes the first connection that is ready, so the order of the endpoints rotates.
    local members=($(($3 % 3 + 1)) $((($3 + 1) % 3 + 1)) $((($3 + 2) % 3 + 1))) addresses endpoints options=()
    [ "$FAULT" != stop_each ] || members=("${members[0]}")
    addresses=("${members[@]/#/127.0.0.1:247}")
    # etcdctl renews every third of the TTL, rounded up to 500 ms. The copies of all rounds divide that period evenly.
    local period_ms=$(((($2 * 2 + 2) / 3) * 500)) slot=$((($4 - 1) * ROUNDS + ROUND - 1))
    sleep "$((period_ms * slot / (copies * ROUNDS)))e-3"
    [ "$1" != native ] || exec "$programs/examples/session" "$2" "${addresses[@]/%/2}"
    [ "$1" = pings ] || options=(--keepalive-time 0)
    try_call "${members[0]}" lease/grant "{\"ID\": $3, \"TTL\": $2}" 5 || fail 'the grant has failed'
    printf -v endpoints 'http://%s0,' "${addresses[@]}"
    exec etcdctl --endpoints "${endpoints%,}" "${options[@]}" lease keep-alive "$(printf %x "$3")"
}

count_renews() {
    grep -cE 'keepalived with TTL|^valid$' "$work/$1.log"
}

# is_renewing SESSION EARLIER_COUNT
is_renewing() {
    kill -0 "${pids[$1]}" 2>/dev/null && [ "$(count_renews "$1")" -gt "$2" ]
}

count_lost() {
    local session lost=0
    for session in $(seq --format "$1-%g" "$copies"); do
        is_renewing "$session" "${renews[$session]}" && continue
        grep -qE 'expired or revoked|^lost: ' "$work/$session.log" || fail "$session neither renews nor reports a loss"
        [ "$FAULT" != none ] || fail "$session is lost without a fault"
        lost=$((lost + 1))
    done
    echo "$FAULT on $SERVER, ${1%-*}, TTL ${1#*-} s: $lost: $copies"
}

# Only a fault of the leader causes an election, and every member that is not frozen serves again.
check_cluster() {
    local member last_term
    last_term=$(term_at $((follower % 3 + 1)))
    case $FAULT in
    none | freeze_follower | cut_clients) [ "$last_term" = "$term" ] || fail 'a healthy leader was deposed; is the machine overloaded?' ;;
    # An election can take longer than the pause.
    pause) ;;
    *) [ "$last_term" -gt "$term" ] || fail 'the fault has caused no election' ;;
    esac
    for member in 1 2 3; do
        is_frozen $member || is_healthy $member || fail "member $member has not recovered"
    done
}

term_at() {
    try_call "$1" maintenance/status '{}' 2 || fail "member $1 reports no status"
    grep -oP '"raftTerm":"\K[0-9]+' "$work/response"
}

fault_none() { :; }
fault_kill() { outage KILL "$leader"; }
fault_kill_all() { outage KILL 1 2 3; }
fault_stop() { outage TERM "$leader"; }
fault_power_loss() { power_loss 10; }
fault_long_power_loss() { power_loss 25; }
fault_freeze_leader() { freeze "$leader"; }
fault_freeze_follower() { freeze "$follower"; }

fault_pause() {
    background timer sleep 3
    freeze "$leader"
    wait "${pids[timer]}"
    kill -s CONT "${pids[$leader]}"
}

fault_isolate() {
    drop_packets "$leader" "247${leader}1"
    sleep 10
    pass_packets
}

fault_cut_clients() {
    local ports='{ 24710, 24712, 24720, 24722, 24730, 24732 }'
    nft "add rule faults drops tcp sport $ports drop
        add rule faults drops tcp dport $ports counter drop"
    sleep 8
    expect 'counter packets [1-9]' nft list chain faults drops
    nft flush chain faults drops
}

# Under this fault, each client has only one endpoint.
fault_stop_each() {
    local member
    for member in 1 2 3; do
        [ $member = 1 ] || sleep 15
        outage TERM $member
        await 10 "member $member to be healthy" is_healthy $member
    done
}

# power_loss SECONDS
power_loss() {
    drop_packets "$leader" "247${leader}0-247${leader}2"
    stop "$leader"
    # The sockets of the dead process would retransmit their FINs after the outage.
    ss --tcp --kill state fin-wait-1 >"$work/orphans"
    [ -z "$(ss --tcp --no-header state fin-wait-1 "sport = 247${leader}0")" ] ||
        fail 'cannot destroy sockets; the kernel needs CONFIG_INET_DIAG_DESTROY'
    sleep "$1"
    pass_packets
    start_member "$leader"
}

# outage SIGNAL MEMBER…. The members restart 10 s after the signal, or once they have exited.
outage() {
    local member
    background timer sleep 10
    for member in "${@:2}"; do stop "$member" "$1"; done
    wait "${pids[timer]}"
    for member in "${@:2}"; do start_member "$member"; done
}

freeze() {
    kill -s STOP "${pids[$1]}"
    await 2 "member $1 to freeze" is_frozen "$1"
}

is_frozen() {
    grep -q '^State:.T' "/proc/${pids[$1]}/status"
}

# drop_packets MEMBER PORTS. Drops on arrival, because the sender's TCP would notice a drop on departure.
drop_packets() {
    nft "add rule faults drops ct mark $1 counter drop
        add rule faults drops tcp sport $2 counter drop
        add rule faults drops tcp dport $2 counter drop"
}

pass_packets() {
    expect 'ct mark [^ ]+ counter packets [1-9].*packets [1-9]' nft list chain faults drops
    nft flush chain faults drops
}
