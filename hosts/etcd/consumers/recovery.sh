# Runs each `sh` block of docs/operate/recovery.md in the situation that it is for. A block is named by its heading and its number
# under that heading.
# shellcheck shell=bash disable=SC2154,SC2034

step_recovery() {
    install_packages jq
    local page=$work/page bin situation block revision=0
    local -x LESSOR_LOCK_TTL=0
    bin=$(realpath "$programs")
    mkdir "$page"
    awk -v page="$page" '
        /^ *```/ { file = /```sh$/ ? page "/" heading "-" ++count ".sh" : ""; next }
        file { print >file; next }
        /^#/ { sub(/^#+ /, ""); gsub(/ /, "-"); heading = tolower($0); count = 0 }' docs/operate/recovery.md
    # `recovery_page` in hosts/raft/cli/tests runs all of these.
    rm "$page"/a-group-in-your-own-program-*
    # The first five are the life of one cluster.
    for situation in lost_disk mistaken_force lost_majority lost_journal lost_cluster lock_holders keys_of_etcd; do
        "recover_$situation"
    done
    for block in "$page"/*.sh; do
        [ -e "$block.ran" ] || fail "block ${block##*/} of docs/operate/recovery.md has not run; add it to ${BASH_SOURCE[0]}"
    done
    echo 'recovery: every command for the server in docs/operate/recovery.md works'
}

# exec_block MEMBER BLOCK [WRAPPER…]: replaces this shell, as a server in the block does in turn, so that `stop` reaches it.
exec_block() {
    cd "$work" || exit
    touch "$page/$2.sh.ran"
    # shellcheck disable=SC2016
    exec env PATH="$bin:$PATH" ETCD_NAME="$1" ETCD_DATA_DIR="$work/data-$1" ETCD_INITIAL_CLUSTER="${clusters[$1]}" \
        ETCD_LISTEN_CLIENT_URLS="$(url "$1")" ETCD_INITIAL_ADVERTISE_PEER_URLS="http://127.0.0.1:247${1}1" \
        OLD="$(url 4)" NEW="$(url "$1")" \
        "${@:3}" bash -euo pipefail -c 'lessor-server() { exec lessor-server "$@"; }; source "$0"' "$page/$2.sh"
}

try_block() {
    (exec_block "$@" timeout 120) >>"$work/page.log" 2>&1
}

# Repeats it, since a busy machine causes elections and timeouts.
run_block() {
    await 120 "block $2 to succeed at member $1" try_block "$@"
}

start_block() {
    : >"$work/$1.log"
    background "$1" exec_block "$@"
}

await_log() {
    await 120 "member $1 to log /$2/" grep -q "$2" "$work/$1.log"
}

has_exited() {
    ! kill -0 "${pids[$1]}" 2>/dev/null
}

# await_exit MEMBER PATTERN
await_exit() {
    await_log "$@"
    await 120 "member $1 to exit" has_exited "$1"
    stop "$1"
}

# ctl_at MEMBER ARGUMENT…
ctl_at() {
    await 120 "member $1 to be healthy" is_healthy "$1"
    await 120 "\`${*:2}\` at member $1" etcdctl --endpoints "$(url "$1")" "${@:2}" 2>>"$work/page.log"
}

# check_serves MEMBER VALUE: it has this value, and a revision above all that were seen before.
check_serves() {
    local before=$revision
    expect "^kept.$2\$" ctl_at "$1" get kept
    revision=$(ctl_at "$1" put probe '' --write-out json | jq .header.revision)
    ((before < revision && revision < 10 ** 14)) || fail "the revision has gone from $before to $revision"
}

add_by_page() {
    rm -rf "$work/data-$1"
    start_block "$1" add-a-member-1
    await_log "$1" 'member started'
    run_block "$1" add-a-member-2
}

recover_lost_disk() {
    start_cluster lessor 1 2 3
    run_block 1 recovery-1
    expect OK ctl_at 1 put kept saved
    run_block 1 back-up-1
    expect OK ctl_at 1 put kept newer
    await 120 'a backup' "$bin/lessor-raft" backup "$work/other.redb" "${clusters[1]}" >/dev/null
    stop 3
    rm -r "$work/data-3"
    run_block 3 replace-a-member-1
    add_by_page 3
    stop 3
    rm "$work/data-3/member-id"
    start_member 3
    await_exit 3 'write the line'
    sed -n 's/.*write the line .\(.*\). to .*/\1/p' "$work/3.log" >"$work/data-3/member-id"
    start_member 3
    check_serves 3 newer
}

recover_mistaken_force() {
    local member
    stop_all
    start_block 2 force-a-new-cluster-2
    await 120 'the forced member' is_healthy 2
    for member in 1 3; do start_member $member; done
    for member in 1 3; do await_exit $member 'lessor-raft resume'; done
    stop 2
    for member in 1 3; do
        ! try_block $member resume-a-member-1 || fail "the superseded member $member was resumed"
        run_block $member resume-a-member-2
        [ ! -e "$work/data-$member/removed" ] || fail "the example unit would not start member $member"
        start_member $member
    done
    check_serves 1 newer
    start_member 2
    await_exit 2 'its old group still serves'
    run_block 2 resume-a-member-1
    start_member 2
    await_log 2 'member started'
    stop 2
    run_block 2 replace-a-member-1
    add_by_page 2
}

recover_lost_majority() {
    local member
    check_serves 1 newer
    stop 1
    # The survivor lacks this revision.
    check_serves 2 newer
    stop_all
    run_block 1 force-a-new-cluster-1
    # It succeeds only if the member had time for a checkpoint.
    expect '--force-new-cluster|restored at' "$bin/lessor-raft" restore "$work/data-1/lessor.redb" "$work/copy.redb"
    start_block 1 force-a-new-cluster-2
    check_serves 1 newer
    restart 1
    for member in 2 3; do start_member $member; done
    for member in 2 3; do
        await_exit $member 'by a recovered one'
        [ -e "$work/data-$member/removed" ] || fail "the example unit would restart member $member"
    done
    for member in 2 3; do add_by_page $member; done
    check_serves 3 newer
}

recover_lost_journal() {
    stop_all
    truncate --size 100 "$work/data-1/lessor.redb.journal"
    start_member 1
    await_exit 1 "the store's last writes are in .*--salvage"
    start_block 1 salvage-a-store-1
    await_log 1 'any later write is lost'
    check_serves 1 newer
    [ -e "$work/data-1/lessor.redb.journal.damaged" ] || fail 'the damaged journal was not kept'
}

recover_lost_cluster() {
    local member
    stop_all
    rm -r "$work"/data-[123]/*
    for member in 1 2; do start_block $member restore-a-backup-1; done
    for member in 1 2; do await_log $member 'member started'; done
    expect 'restored at' "$bin/lessor-raft" restore "$work/other.redb" "$work/data-3/lessor.redb"
    start_member 3
    await_exit 3 'different backup'
    await_log 1 'the first election needs every founder'
    rm -r "$work/data-3"
    # A member that was once added may still have this setting.
    ETCD_INITIAL_CLUSTER_STATE=existing start_block 3 restore-a-backup-1
    for member in 1 2 3; do check_serves $member saved; done
    stop_all
}

recover_keys_of_etcd() {
    local all=${clusters[1]} lease value copied
    start_cluster etcd 4
    lease=$(ctl_at 4 lease grant 86400 | cut -d ' ' -f 2)
    expect OK ctl_at 4 put $'lock/ \n\xff' '' --lease "$lease"
    for value in {1..9} mirrored; do expect OK ctl_at 4 put kept "$value"; done
    revision=0
    check_serves 4 mirrored
    start_cluster lessor 1
    stop 1 TERM
    clusters[1]=$all
    start_block 1 force-a-new-cluster-2
    await 120 'the new cluster' is_healthy 1
    restart 1
    add_by_page 2
    run_block 1 move-keys-from-etcd-1
    copied=$(ctl_at 2 get kept --write-out json | jq '.kvs[0].create_revision')
    ((copied > revision)) || fail "a copy has revision $copied, but etcd has reached $revision"
    check_serves 2 mirrored
    expect '^kept..probe$' ctl_at 2 get '' --prefix --keys-only
    expect '"count":3' ctl_at 4 get '' --prefix --write-out json
}
