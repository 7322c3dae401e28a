# etcdctl, and the test suites of client libraries. All talk to a follower of three members.
# shellcheck shell=bash disable=SC2154

connect() {
    start_cluster "${SERVER:-lessor}" 1 2 3
    endpoint=$(url "$(follower)")
}

# The count is asserted, because some suites skip their tests if they find no server.
suite() {
    local expected=$1 name=$2 passed
    shift 2
    "$@" >"$work/$name.log" 2>&1 || { tail -n 40 "$work/$name.log" && fail "$name has failed"; }
    passed=$(grep -oE '[0-9]+ passed' "$work/$name.log" | awk '{ sum += $1 } END { print sum }')
    [ "$passed" = "$expected" ] || fail "$name: expected $expected tests to pass, got $passed"
    echo "$name: $passed tests pass"
}

pytest() {
    "$cache/venv/bin/python" -m pytest --quiet --timeout 120 -o addopts= -p no:cacheprovider "$@"
}

step_aetcd() {
    install_aetcd
    connect
    (
        cd "$cache/aetcd-1.0.0" || exit
        TEST_ETCD_HTTP_URL=$endpoint suite 53 aetcd pytest tests/integration/test_{kv,lease,lock,watch}.py
    )
}

step_etcd3gw() {
    install_python etcd3gw==2.8.0 pytest pytest-timeout oslotest testtools
    connect
    TOOZ_TEST_HTTP_URL=$endpoint TOOZ_TEST_ETCD_PORT=${endpoint##*:} \
        suite 23 etcd3gw pytest --pyargs etcd3gw.tests.test_etcd3gw
}

# `bad_host` dials a port that is not ours.
step_tooz() {
    install_python tooz==9.2.0 etcd3gw==2.8.0 pytest pytest-timeout ddt fixtures pymemcache redis sysv_ipc testtools
    connect
    TOOZ_TEST_URL=etcd3+$endpoint suite 65 tooz pytest --pyargs tooz.tests.test_coordination -k 'not bad_host'
}

# Without the administrative tests, and those of etcd 3.7's RangeStream.
step_etcd_client() {
    install_etcd_client
    connect
    sed -i -E "s/(DEFAULT_TEST_ENDPOINT: &str = ).*/\\1\"${endpoint#http://}\";/" "$cache/etcd-client/tests/testing.rs"
    (
        # Elsewhere, so that this workspace's cargo settings do not apply.
        cd / || exit
        CARGO_PROFILE_DEV_DEBUG=false suite 15 etcd-client cargo test --manifest-path "$cache/etcd-client/Cargo.toml" \
            --target-dir "$cache/etcd-client/target" --test client --test namespace -- --test-threads 1 \
            --skip={auth,role,user,alarm,defragment,hash,snapshot,cluster,move_leader,get_stream}
    )
}

step_etcdctl() {
    connect
    local ctl=(etcdctl --endpoints "$endpoint") lease
    lease=$("${ctl[@]}" lease grant 60 | cut -d ' ' -f 2)
    background watch "${ctl[@]}" watch --prefix --rev 1 a
    expect OK "${ctl[@]}" put a 1 --lease "$lease"
    expect 'TTL\(60\)' "${ctl[@]}" lease keep-alive --once "$lease"
    expect 'attached keys\(\[a\]\)' "${ctl[@]}" lease timetolive --keys "$lease"
    expect "found 1 leases.$lease" "${ctl[@]}" lease list
    expect SUCCESS "${ctl[@]}" txn <<<$'value("a") = "1"\n\nput ab 2\n\nput ab 3\n'
    expect revoked "${ctl[@]}" lease revoke "$lease"
    expect '^ab.2$' "${ctl[@]}" get --prefix a
    await 10 'the events' grep -qzP 'PUT\na\n1\nPUT\nab\n2\nDELETE\na\n' "$work/watch.log"
    contend lock lock name
    contend elect elect name value
    expect 'compacted revision 4' "${ctl[@]}" compact 4
    expect '(started.*){3}' "${ctl[@]}" member list
    expect '(is healthy.*){3}' "${ctl[@]}" endpoint health --cluster
    echo 'etcdctl: lease, put, get, txn, watch, lock, elect, compact, member list and endpoint health work'
}

# The second of two waits until the first is interrupted.
contend() {
    local name=$1
    shift
    background "$name-1" "${ctl[@]}" "$@"
    await 10 "the first $name" test -s "$work/$name-1.log"
    background "$name-2" "${ctl[@]}" "$@"
    await 10 "the second $name to queue" is_second_queued
    [ ! -s "$work/$name-2.log" ] || fail "two clients have the $name"
    stop "$name-1" TERM
    await 10 "the second $name" grep -q ^name/ "$work/$name-2.log"
    stop "$name-2" TERM
}

is_second_queued() {
    [ "$("${ctl[@]}" get --prefix --keys-only name/ | grep -c .)" = 2 ]
}
