# Situations of `step_recovery` in which a recovery keeps a session of etcd's Go client, and loses its lock.
# shellcheck shell=bash disable=SC2154

recover_lock_holders() {
    local history
    install_clientv3
    export LOCK_TTL=86400
    lose_lock_by_restore true
    take_lock_as_rival
    ! has_exited holder || fail 'without the wait there should be two holders, so these situations show nothing'
    expect keepalived ctl_at 1 lease keep-alive --once "$(printed holder lease)"
    LEASE=$(printed holder lease) ETCDCTL_ENDPOINTS=$(url 1) run_block 1 wait-for-lock-holders-2
    expect 'not found' etcdctl --endpoints "$(url 1)" lease keep-alive --once "$(printed holder lease)"
    echo 'recovery: two holders without the wait'
    LOCK_TTL=30
    for history in restore host_by_host force; do
        "lose_lock_by_$history" run_block 1 wait-for-lock-holders-1
        take_lock_as_rival
        has_exited holder || fail "two holders after the history $history"
        echo "recovery: one holder after the history $history"
    done
    stop_all
}

# Each of these histories takes the command that waits.
lose_lock_by_restore() {
    local member
    open_session
    back_up_and_lock
    for member in 1 2 3; do stop $member; done
    rm -r "$work"/data-[123]
    "$@"
    for member in 1 2 3; do start_block $member restore-a-backup-1; done
}

lose_lock_by_host_by_host() {
    local member
    open_session
    back_up_and_lock
    for member in 1 2 3; do
        stop $member
        rm -r "$work/data-$member"
        [ $member != 3 ] || "$@"
        start_block $member restore-a-backup-1
        await_log $member 'member started'
    done
}

lose_lock_by_force() {
    open_session
    stop 1
    take_lock holder
    stop 2
    stop 3
    "$@"
    start_block 1 force-a-new-cluster-2
}

open_session() {
    stop_all
    start_cluster lessor 1 2 3
    start_holder holder
    # Member 1 has applied the grant before this put.
    expect OK ctl_at 1 put kept saved
}

back_up_and_lock() {
    rm -f "$work/backup.redb"
    run_block 1 back-up-1
    take_lock holder
}

take_lock_as_rival() {
    expect saved ctl_at 1 get kept
    start_holder rival
    take_lock rival
    (($(printed holder token) < $(printed rival token))) || fail 'the fencing token has not risen'
}

start_holder() {
    : >"$work/$1.log"
    background "$1" "$cache/clientv3" holder "$(url 1),$(url 2),$(url 3)"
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
