name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # The run ID gives fresh seeds each night, and the same start to all shards.
  shard:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        campaign: [model, raft]
        shard: [1, 2, 3, 4]
        include:
          - { campaign: model, flags: --seeds 80000 }
          - { campaign: raft, flags: --seeds 20000 --log raft }
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: >-
          cargo sim fuzz ${{ matrix.flags }} --start "${GITHUB_RUN_ID}00000" --shard ${{ matrix.shard }}/4
          --keep-going --json shard-${{ matrix.shard }}.json
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: ${{ matrix.campaign }}-${{ matrix.shard }}
          path: |
            shard-*.json
            target/sim/failures

  merge:
    needs: shard
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        campaign: [model, raft]
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - uses: actions/download-artifact@v8
        with:
          pattern: ${{ matrix.campaign }}-*
          merge-multiple: true
      - run: cargo sim merge shard-*.json

  server:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        test: [server_properties, recovery_rules]
        shard: [0, 1, 2]
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: >-
          first=${GITHUB_RUN_ID}${{ matrix.shard }}000;
          LESSOR_SIM_SEEDS=$first..$((first + 1000)) cargo test --release --package lessor-etcd-sim --test simulation ${{ matrix.test }}

  fuzzers:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: .ci/fuzz 600

  # Runs the README's commands as a new user would: not as root, on the latest Rust, with newly resolved dependencies.
  latest:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: cargo update
      - run: cargo sim
      - run: cargo test --workspace --no-fail-fast

  openraft:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    defaults:
      run:
        working-directory: examples/openraft-kv
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: cargo test --locked
      - run: cargo test --locked --test suites --features local-read-index
      - run: cd simulation && cargo run --locked -- fuzz --seeds 2000 --start "${GITHUB_RUN_ID}0000"

  wasm:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: rustup target add wasm32-unknown-unknown
      - run: dev/wasm/run

  # Checks the simulator against real etcd, real sockets and other allocators.
  reality:
    runs-on: ubuntu-latest
    container:
      image: rust:1-bookworm
      options: --init
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: apt-get update && apt-get install --yes --no-install-recommends procps protobuf-compiler libprotobuf-dev
      - run: PROFILE=dev hosts/etcd/consumers/run probes
      - run: hosts/etcd/sim/guide allocators
      - run: cd examples/scheduler && cargo sim-test --locked
      - run: cd examples/discovery && cargo sim-test --locked

  # Advisories appear without a commit.
  advisories:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
        with: { tools: "just@1.59.0 cargo-deny@0.20.2" }
      - run: just deny

  # Checks that each event has its cause and each ID its end event, over many more seeds than the gate.
  events:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: cargo test --package lessor-sim --test it events_are_causally_ordered
        env:
          LESSOR_SIM_SEEDS: 500

  # Checks that an optimised incremental build gives the same traces.
  builds:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: cargo install --locked just@1.59.0
      - run: just compare-builds

  # Checks the cluster's guarantees on three real processes, under hundreds of faults.
  torture:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with: { fetch-depth: 0 }
      - uses: ./.github/actions/rust
      - run: cargo install --debug --locked just@1.59.0
      - run: just torture 200
      - run: just trials
      - run: just upgrade
      - run: LESSOR_SIM_SEEDS=10000000 cargo test --release --package lessor-raft --lib -- fuzz --skip fuzzer

  # Fuzzes the parsers of stored data and of scenarios, then checks that the targets detect their canaries.
  fuzz-targets:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: rustup toolchain install nightly --profile minimal
      - run: dev/fuzz/run
        env:
          FUZZ_SECONDS: 600
      - uses: actions/upload-artifact@v7
        if: ${{ failure() }}
        with:
          name: fuzz-crashes
          path: |
            target/fuzz/artifacts
            target/fuzz/*.log

  # Runs the programs on etcd-client over many more seeds than the gate. The skipped tests replay one fault each.
  etcd-client:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: sudo apt-get update && sudo apt-get install --yes protobuf-compiler libprotobuf-dev
      - run: >-
          LESSOR_SIM_SEEDS=500 cargo test --release --package lessor-etcd-sim --features etcd-client --test etcd_client
          -- --skip baseline:: --skip holders:: --skip outage:: --skip questions:: --skip reports:: --skip scripts::
          --skip warnings:: --skip stalled_leader
