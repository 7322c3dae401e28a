name: ci
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: sudo apt-get update && sudo apt-get install --yes valgrind shellcheck python3-venv
      - run: .ci/run

  semver:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with: { fetch-depth: 0 }
      - uses: ./.github/actions/rust
        with: { tools: "just@1.59.0 cargo-semver-checks@0.51.0" }
      - run: just semver

  deny:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
        with: { tools: "just@1.59.0 cargo-deny@0.20.2" }
      - run: just deny

  install:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/rust
      - run: .ci/install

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
