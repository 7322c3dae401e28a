# A smoke test with kube-apiserver, on port 24770.
# shellcheck shell=bash disable=SC2154

step_kubernetes() {
    install_kubernetes
    start_cluster lessor 1 2 3
    openssl genrsa -out "$work/accounts.key" 2048
    echo test,admin,1,system:masters >"$work/tokens"
    background apiserver "$cache/kubernetes/bin/kube-apiserver" --etcd-servers "$(url 1),$(url 2),$(url 3)" \
        --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port 24770 --endpoint-reconciler-type none \
        --cert-dir "$work" --token-auth-file "$work/tokens" --service-cluster-ip-range 127.1.0.0/24 \
        --service-account-key-file "$work/accounts.key" --service-account-signing-key-file "$work/accounts.key" \
        --service-account-issuer https://127.0.0.1:24770 --etcd-compaction-interval 5s --event-ttl 5s
    await 120 'kube-apiserver to be ready' api_returns 200 /readyz
    local events=/api/v1/namespaces/default/events
    await 30 'an event to be created' api_returns 201 $events --header 'content-type: application/json' \
        --data '{"metadata":{"name":"test"},"involvedObject":{"namespace":"default"}}'
    api_returns 200 $events/test || fail 'the event is missing'
    await 60 'the event to expire' api_returns 404 $events/test
    echo 'kubernetes: kube-apiserver is ready, and an event has expired'
}

api_returns() {
    [ "$(curl --silent --insecure --output /dev/null --write-out '%{http_code}' --header 'authorization: Bearer test' \
        "https://127.0.0.1:24770$2" "${@:3}")" = "$1" ]
}
