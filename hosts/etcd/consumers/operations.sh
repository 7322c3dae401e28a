# What operators do to a cluster, with etcd's tools, and while etcd's Go client works.
# shellcheck shell=bash disable=SC2154,SC2034

# Every flag in etcd's help is honoured, ignored or refused by name.
step_flags() {
    local flag count=0
    for flag in $(etcd --help 2>&1 | grep -oE '^  --[a-z0-9-]+'); do
        ! "$programs/lessor-server" "$flag=0" --initial-cluster-state=none 2>&1 | grep -F 'unexpected argument' ||
            fail "$flag is not known"
        count=$((count + 1))
    done
    echo "flags: all $count of etcd are known"
}

ctl() {
    etcdctl --endpoints "$(url 1),$(url 2),$(url 3)" --command-timeout 30s "$@"
}

# In hexadecimal.
member_id() {
    ctl member list | awk -F ', ' -v name="$1" '$3 == name { print $1 }'
}

has_one_hash() {
    [ "$(ctl endpoint hashkv | cut -d , -f 2 | sort | uniq -c | awk '{ print $1 }')" = 3 ]
}

restart() {
    stop "$1" "${2:-TERM}"
    start_member "$1"
    await 60 "member $1 to be healthy" is_healthy "$1"
}

replace_disk() {
    local id
    id=$(member_id "$1")
    stop "$1"
    rm -rf "$work/data-$1"
    await 60 'the removal' ctl member remove "$id" >/dev/null
    await 60 'the addition' ctl member add "$1" --peer-urls "$scheme://127.0.0.1:247${1}1" >/dev/null
    start_member "$1" --initial-cluster-state existing
    await 60 "the new member $1" is_healthy "$1"
    await 60 'its vote' votes_anew "$1" "$id"
}

votes_anew() {
    ctl member list | grep -v "^$2," | grep -qE ", started, $1, .*false$"
}

step_operator() {
    local flags=(--enable-admin-api) successor revision
    start_cluster lessor 1 2 3
    expect OK ctl --user name:password put a 1
    successor=$(follower)
    expect 'Leadership transferred' ctl move-leader "$(member_id "$successor")"
    [ "$(leader)" = "$successor" ] || fail "member $successor does not lead"
    replace_disk 3
    expect '(Finished defragmenting.*){3}' ctl defrag
    await 60 'one hash' has_one_hash
    expect 'Snapshot saved' etcdctl --endpoints "$(url 3)" snapshot save "$work/snapshot"
    revision=$(ctl put a 2 --write-out fields | awk '/"Revision"/ { print $3 }')
    stop_all
    rm -r "$work"/data-1/*
    expect 'restored at index' "$programs/lessor-raft" restore "$work/snapshot" "$work/data-1/lessor.redb"
    clusters[1]=1=http://127.0.0.1:24711
    start_member 1 --lock-ttl 0
    await 60 'the restored member' is_healthy 1
    expect '^a.1$' etcdctl --endpoints "$(url 1)" get a
    expect compacted timeout 30 etcdctl --endpoints "$(url 1)" watch a --rev $((revision + 1))
    echo 'operator: credentials, move-leader, member remove and add, defrag, hashkv, snapshot and restore work'
}

# The workload exits at a lost session, an overlap or a missed event. Otherwise it prints a line now and then.
goes_on() {
    local lines
    lines=$(grep -c ^handovers "$work/workload.log" || true)
    await 60 "the clients to go on after $1" has_gone_on $((lines + 2))
}

has_gone_on() {
    kill -0 "${pids[workload]}" 2>/dev/null || fail "the workload has failed: $(tail -n 1 "$work/workload.log")"
    [ "$(grep -c ^handovers "$work/workload.log")" -ge "$1" ]
}

# Makes an authority and a certificate of it. The files in use are tls.crt, tls.key and ca.crt.
issue() {
    local options=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2) at=$work/$1
    openssl req -x509 "${options[@]}" -subj "/CN=$1" -keyout "$at-ca.key" -out "$at-ca.crt" 2>/dev/null
    openssl req -x509 "${options[@]}" -subj /CN=member -CA "$at-ca.crt" -CAkey "$at-ca.key" -keyout "$at.key" -out "$at.crt" \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1 2>/dev/null
}

# replace FILE SOURCE…
replace() {
    (cd "$work" && cat "${@:2}" >next && mv next "$1")
}

# is_served_with NAME: by all members, if the client trusts only that authority.
is_served_with() {
    local member curl=(curl --cacert "$work/$1-ca.crt" --cert "$work/$1.crt" --key "$work/$1.key")
    for member in 1 2 3; do is_healthy $member || return; done
}

is_refused_with() {
    local member curl=(curl --cacert "$work/new-ca.crt" --cert "$work/$1.crt" --key "$work/$1.key")
    for member in 1 2 3; do ! is_healthy $member || return; done
}

step_clientv3() {
    install_clientv3
    local scheme=https ca=$work/ca.crt certificate=$work/tls.crt key=$work/tls.key member
    local curl=(curl --cacert "$ca" --cert "$certificate" --key "$key")
    local flags=(--enable-admin-api --{,peer-}cert-file="$certificate" --{,peer-}key-file="$key" --{,peer-}trusted-ca-file="$ca")
    local -x ETCDCTL_CACERT=$ca ETCDCTL_CERT=$certificate ETCDCTL_KEY=$key
    issue old
    issue new
    replace ca.crt {old,new}-ca.crt && replace tls.crt old.crt && replace tls.key old.key
    start_cluster lessor 1 2 3
    background workload "$cache/clientv3" workload "$(url 1),$(url 2),$(url 3)"
    goes_on 'the start'
    member=$(leader)
    stop "$member"
    goes_on "the leader's death"
    start_member "$member"
    await 60 "member $member" is_healthy "$member"
    for member in 1 2 3; do restart $member; done
    goes_on 'a rolling restart'
    replace_disk 2
    goes_on 'a replaced disk'
    replace tls.crt new.crt && replace tls.key new.key
    await 60 'the new certificate' is_served_with new
    replace ca.crt new-ca.crt
    await 60 'the end of the old authority' is_refused_with old
    # Only new connections show the new certificates.
    restart "$(leader)" KILL
    goes_on 'a certificate rotation'
    echo "clientv3: no session lost, no overlap and no missed event; $(tail -n 1 "$work/workload.log")"
}

step_upgrade() {
    install_clientv3
    install_release
    local member lease
    start_cluster release 1 2 3
    lease=$(ctl lease grant 600 | cut -d ' ' -f 2)
    expect OK ctl put kept 1 --lease "$lease"
    background workload "$cache/clientv3" workload "$(url 1),$(url 2),$(url 3)"
    goes_on 'the start'
    for member in 1 2 3; do
        programs_of["$member"]=$programs/lessor-server
        restart $member
        goes_on "the upgrade of member $member"
        expect leads "$programs/lessor-raft" transfer "${clusters[1]}"
        goes_on 'a change of the leader'
    done
    stop workload
    expect 'attached keys\(\[kept\]\)' ctl lease timetolive --keys "$lease"
    await 60 'one hash' has_one_hash
    upgrade_recovered_member
    # The members of this test have TLS, with one authority and with two.
    LESSOR_SERVER_RELEASED=$(realpath "$release") cargo test --locked --workspace --test server -- shared_authority::rolling_upgrade |
        grep '^test .*rolling_upgrade.* ok$'
    echo "upgrade: from ${RELEASE_PROGRAMS:-$RELEASE} with no lease lost; $(grep ^handovers "$work/workload.log" | tail -n 1)"
}

# A cluster that the release has recovered, and that has served since, neither waits nor retires its leases.
upgrade_recovered_member() {
    local lease
    stop_all
    start_cluster release 1
    stop 1 TERM
    start_member 1 --force-new-cluster
    # A forced member serves after a little over a minute.
    await 120 'the forced member' is_healthy 1
    lease=$(ctl lease grant 600 | cut -d ' ' -f 2)
    programs_of[1]=$programs/lessor-server
    LESSOR_LOCK_TTL=1h restart 1
    expect keepalived ctl lease keep-alive --once "$lease"
}

# Measures one member of each server.
step_trials() {
    install_clientv3
    install_release
    local trial server
    for trial in ${TRIALS:-idle-streams many-watches large-revoke}; do
        for server in lessor release etcd; do
            start_cluster $server 1
            echo "$trial, $server: $(timeout 120 "$cache/clientv3" "$trial" "$(url 1)" "${pids[1]}" 2>&1 | tail -n 1)"
            stop_all
        done
    done
}
