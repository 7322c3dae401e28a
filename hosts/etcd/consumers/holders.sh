# Situations of `step_recovery` in which a recovery keeps a session of etcd's Go client, and loses its lock.
# shellcheck shell=bash disable=SC2154

recover_lock_holders() {
    local history
    local -x LOCK_TTL=20 LESSOR_LOCK_TTL=20s
    install_clientv3
    for history in restore host_by_host force salvage; do
        "lose_lock_by_$history" holder
        take_lock_as_contender
        has_exited holder || fail "two holders after the history $history"
        echo "recovery: one holder after the history $history"
    done
    LOCK_TTL=86400 LESSOR_LOCK_TTL=1s
    for _ in $(seq "${ROUNDS:-1}"); do
        lose_lock_by_restore tireless-holder
        take_lock_as_contender
        await_exit holder 'lease not found'
        ! grep -q 'renewed after' "$work/holder.log" || fail 'the holder of a lost lock has renewed its lease'
        echo 'recovery: a holder that never gives up ends at its first renew'
    done
    stop_all
}

# Each of these histories takes the holder's command of `clientv3`.
lose_lock_by_restore() {
    local member
    open_session "$1"
    back_up_and_lock
    for member in 1 2 3; do stop $member; done
    kill -USR2 "${pids[holder]}"
    rm -r "$work"/data-[123]
    for member in 1 2 3; do start_block $member restore-a-backup-1; done
}

lose_lock_by_host_by_host() {
    local member
    open_session "$1"
    back_up_and_lock
    for member in 1 2 3; do
        stop $member
        rm -r "$work/data-$member"
        start_block $member restore-a-backup-1
        await_log $member 'member started'
    done
}

lose_lock_by_force() {
    lose_majority "$1"
    start_block 1 force-a-new-cluster-2
}

lose_lock_by_salvage() {
    lose_majority "$1"
    truncate --size $((3 << 20)) "$work/data-1/lessor.redb.journal"
    start_block 1 salvage-a-store-1
}

lose_majority() {
    open_session "$1"
    stop 1
    take_lock holder
    stop 2
    stop 3
}

open_session() {
    stop_all
    start_cluster lessor 1 2 3
    start_holder holder "$1"
    # Member 1 has applied the grant before this put.
    expect OK ctl_at 1 put kept saved
}

back_up_and_lock() {
    rm -f "$work/backup.redb"
    run_block 1 back-up-1
    take_lock holder
}

take_lock_as_contender() {
    expect saved ctl_at 1 get kept
    start_holder contender holder
    take_lock contender
    (($(printed holder token) < $(printed contender token))) || fail 'the fencing token has not risen'
}

# start_holder CLIENT COMMAND
start_holder() {
    : >"$work/$1.log"
    background "$1" "$cache/clientv3" "$2" "$(url 1),$(url 2),$(url 3)"
    await 120 "a session of the $1" grep -q '^lease ' "$work/$1.log"
}

take_lock() {
    kill -USR1 "${pids[$1]}"
    await 120 "the $1 to take the lock" grep -q '^token ' "$work/$1.log"
}

# printed CLIENT lease|token
printed() {
    sed -n "s/^$2 //p" "$work/$1.log"
}
