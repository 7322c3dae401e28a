# Starts and stops servers. Member N serves clients on port 247N0 and peers on 247N1. etcd and lessor-server get the
# same flags.
# shellcheck shell=bash disable=SC2154

declare -A pids=() programs_of=() clusters=()
# A step may set these for its servers, and for curl.
scheme=http flags=() curl=(curl)
# A step may name a function that executes its servers: LAUNCHER MEMBER COMMAND…
launcher=''

url() {
    echo "$scheme://127.0.0.1:247${1}0"
}

# start_cluster etcd|lessor|release MEMBER…
start_cluster() {
    local program=etcd cluster='' member
    [ "$1" != lessor ] || program=$programs/lessor-server
    [ "$1" != release ] || program=$release
    shift
    for member; do cluster+=",$member=$scheme://127.0.0.1:247${member}1"; done
    for member; do
        curl --silent --max-time 1 "$(url "$member")" >/dev/null && fail "$(url "$member") is in use; stop that server"
        rm -rf "$work/data-$member"
        programs_of[$member]=$program clusters[$member]=${cluster#,}
        start_member "$member"
    done
    for member; do await 60 "member $member to be healthy" is_healthy "$member"; done
}

# start_member MEMBER [FLAG…]
start_member() {
    local peer=$scheme://127.0.0.1:247${1}1
    background "$1" ${launcher:+"$launcher" "$1"} "${programs_of[$1]}" \
        --name "$1" --data-dir "$work/data-$1" --initial-cluster "${clusters[$1]}" \
        --listen-client-urls "$(url "$1")" --advertise-client-urls "$(url "$1")" \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" "${flags[@]}" "${@:2}"
}

is_healthy() {
    "${curl[@]}" --silent --fail --max-time 2 "$(url "$1")/health" >/dev/null
}

# Of members 1 to 3.
leader() {
    local member
    for member in 1 2 3; do
        if "${curl[@]}" --silent --max-time 2 --data '{}' "$(url $member)/v3/maintenance/status" |
            grep -qE '"member_id":("[0-9]+").*"leader":\1'; then
            echo $member
            return
        fi
    done
    fail 'there is no leader'
}

follower() {
    echo $(($(leader) % 3 + 1))
}

# background NAME COMMAND…
background() {
    "${@:2}" >>"$work/$1.log" 2>&1 &
    pids[$1]=$!
}

# stop NAME [SIGNAL]
stop() {
    kill -s "${2:-KILL}" "${pids[$1]}" 2>/dev/null || true
    wait "${pids[$1]}" 2>/dev/null || true
    unset "pids[$1]"
}

stop_all() {
    local name
    stop_postgres
    for name in "${!pids[@]}"; do stop "$name"; done
}

# await SECONDS WHAT COMMAND…
await() {
    local deadline=$((SECONDS + $1))
    until "${@:3}"; do
        [ $SECONDS -lt $deadline ] || fail "waited $1 s for $2"
        sleep 0.2
    done
}

# expect PATTERN COMMAND…
expect() {
    local output
    output=$("${@:2}" 2>&1) || true
    [[ $output =~ $1 ]] || fail "expected /$1/ from \`${*:2}\`, got: $output"
}
