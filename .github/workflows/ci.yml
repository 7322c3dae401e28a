name: ci
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  # In Debian 12, as root: the gate takes etcd from Debian's mirror, and Ubuntu's chromium is a snap that cannot read /tmp.
  gate:
    runs-on: ubuntu-latest
    container:
      image: rust:1-bookworm
      # Reaps the processes that tests kill, and gives chromium its shared memory.
      options: --init --shm-size 1g
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      # The checkout belongs to the runner's user.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/rust
      - run: >-
          apt-get update &&
          apt-get install --yes --no-install-recommends bzip2 chromium curl gdb procps protobuf-compiler python3-venv shellcheck
          valgrind
      - uses: mamba-org/setup-micromamba@v3
        with: { init-shell: none }
      # With this target, the gate also builds the core without std.
      - run: rustup target add thumbv7em-none-eabi
      - run: .ci/run

  programs:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with: { fetch-depth: 0 }
      - uses: ./.github/actions/rust
        with: { tools: "just@1.59.0" }
      - run: sudo apt-get update && sudo apt-get install --yes protobuf-compiler
      - run: just programs

  macos:
    runs-on: macos-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: cargo sim
      - run: cargo test --workspace

  # madsim does not build on Windows, and the integration tests use Unix file APIs.
  windows:
    runs-on: windows-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: cargo test --locked --package lessor --lib
      - run: cargo test --locked --package lessor --doc
