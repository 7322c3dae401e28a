# Installs the consumers.
# shellcheck shell=bash disable=SC2154

install_packages() {
    dpkg -s "$@" >/dev/null 2>&1 && return
    { apt-get update && apt-get install --yes --no-install-recommends "$@"; } >"$work/apt.log" 2>&1 ||
        fail "packages are missing; run as root: apt-get install $*"
}

# etcd 3.5 is in Debian 13. Its packages are unpacked, since they also run on Debian 12.
install_etcd() {
    install_packages curl
    PATH=$cache/etcd/usr/bin:$PATH
    [ -x "$cache/etcd/usr/bin/etcd" ] && return
    local apt=$work/apt mirror options
    mkdir -p "$apt"/{lists/partial,cache/archives/partial,empty}
    # shellcheck disable=SC2016
    mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep '/debian/$' | sed -n 1p) ||
        fail "apt has no Debian mirror; put etcd and etcdctl 3.5 into $cache/etcd/usr/bin"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >"$apt/sources.list"
    : >"$apt/status"
    options=(-o "Dir::Etc::sourcelist=$apt/sources.list" -o "Dir::Etc::sourceparts=$apt/empty"
        -o "Dir::State::lists=$apt/lists" -o "Dir::State::status=$apt/status" -o "Dir::Cache=$apt/cache")
    (cd "$apt" && apt-get "${options[@]}" update && apt-get "${options[@]}" download etcd-{client,server}) \
        >"$work/apt.log" 2>&1 || fail "cannot download etcd; see $work/apt.log"
    for package in "$apt"/*.deb; do dpkg -x "$package" "$cache/etcd"; done
}

install_python() {
    install_packages python3-venv
    [ -x "$cache/venv/bin/pip" ] || /usr/bin/python3 -m venv "$cache/venv"
    "$cache/venv/bin/pip" install --quiet --disable-pip-version-check "$@"
}

# Its tests are only in the source package.
install_aetcd() {
    install_python aetcd==1.0.0 pytest pytest-asyncio pytest-mock pytest-timeout
    [ -d "$cache/aetcd-1.0.0" ] && return
    "$cache/venv/bin/pip" download --quiet --disable-pip-version-check --no-deps --no-binary aetcd --dest "$work" aetcd==1.0.0
    tar -xf "$work"/aetcd-1.0.0.tar.gz -C "$cache"
}

install_etcd_client() {
    install_packages protobuf-compiler libprotobuf-dev
    [ -d "$cache/etcd-client" ] && return
    (cd / && cargo info --quiet etcd-client@0.21.1 >/dev/null)
    local sources=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/etcd-client-0.21.1)
    cp -r "${sources[0]}" "$cache/etcd-client"
    printf '\n[workspace]\n' >>"$cache/etcd-client/Cargo.toml"
}

# The program in go/, on etcd's Go client.
install_clientv3() {
    install_packages golang-go golang-etcd-server-dev openssl
    local unformatted
    unformatted=$(gofmt -l hosts/etcd/consumers/go)
    [ -z "$unformatted" ] || fail "run: gofmt -w $unformatted"
    (
        cd hosts/etcd/consumers/go || exit
        export GO111MODULE=off GOPATH=/usr/share/gocode GOCACHE=$cache/go-cache
        go vet . && go build -o "$cache/clientv3" .
    )
}

# A released lessor-server, from the history of this checkout.
install_release() {
    local source=$cache/release-${RELEASE:?}
    release=${RELEASE_PROGRAMS:-$source/target/release}/lessor-server
    [ -x "$release" ] && return
    [ -z "${RELEASE_PROGRAMS:-}" ] || fail "$release is not a program; correct or unset RELEASE_PROGRAMS"
    mkdir -p "$source"
    git archive "$RELEASE" | tar -x -C "$source"
    (cd "$source" && CARGO_TARGET_DIR=target cargo build --locked --quiet --release --package lessor-server)
}

install_kubernetes() {
    install_packages openssl
    [ -x "$cache/kubernetes/bin/kube-apiserver" ] && return
    command -v micromamba >/dev/null || fail 'micromamba is needed to install kube-apiserver; install it'
    micromamba create --yes --quiet --prefix "$cache/kubernetes" --channel conda-forge kubernetes-server=1.34.3
}
