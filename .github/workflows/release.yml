# Builds the three programs for a tag, and attaches them to a draft release (docs/internals/releasing.md).
# Started by hand, it builds and smoke-tests them but uploads nothing.
name: release
on:
  push:
    tags: ["v[0-9]+.*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  draft:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - if: github.event_name == 'push'
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "$GITHUB_REF_NAME" --notes 'See CHANGELOG.md.'
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}

  build:
    name: ${{ matrix.program.bin }} for ${{ matrix.platform.target }}
    needs: draft
    runs-on: ${{ matrix.platform.runner }}
    container: ${{ matrix.platform.image }}
    timeout-minutes: 60
    permissions:
      contents: write
    strategy:
      fail-fast: false
      matrix:
        # Native runners, so that each binary can be run. The image has an older glibc than its runner.
        platform:
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-24.04, image: "rust:1-bookworm" }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-24.04-arm, image: "rust:1-bookworm" }
          - { target: x86_64-apple-darwin, runner: macos-15-intel }
          - { target: aarch64-apple-darwin, runner: macos-15 }
        # RUSTFLAGS replaces the flags of .cargo/config.toml even if it is empty, so only the simulator gets madsim.
        program:
          - { bin: lessor-sim, package: lessor-sim, rustflags: --cfg madsim --cfg tokio_unstable, smoke: fuzz --seeds 20 }
          - { bin: lessor-raft, package: lessor-raft-cli, rustflags: "", smoke: --version }
          - { bin: lessor-server, package: lessor-server, rustflags: "", smoke: --version }
    steps:
      - uses: actions/checkout@v6
        with: { persist-credentials: false }
      - uses: ./.github/actions/rust
      - name: Install what the upload needs
        if: runner.os == 'Linux'
        run: |
          apt-get update && apt-get install --yes --no-install-recommends gh jq
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: taiki-e/upload-rust-binary-action@v1
        with:
          bin: ${{ matrix.program.bin }}
          package: ${{ matrix.program.package }}
          target: ${{ matrix.platform.target }}
          archive: $bin-$tag-$target
          include: LICENSE-APACHE,LICENSE-MIT
          leading-dir: true
          checksum: sha256
          locked: true
          dry-run: ${{ github.event_name != 'push' }}
        env:
          RUSTFLAGS: ${{ matrix.program.rustflags }}
      - name: Smoke-test the binary
        run: target/${{ matrix.platform.target }}/release/${{ matrix.program.bin }} ${{ matrix.program.smoke }}
      - name: Check that the binary needs at most glibc 2.35, as in Ubuntu 22.04
        if: runner.os == 'Linux'
        run: |
          minor=$(objdump -p target/${{ matrix.platform.target }}/release/${{ matrix.program.bin }} | grep -oP 'GLIBC_2\.\K\d+' | sort -n | tail -n 1)
          echo "it needs glibc 2.$minor"
          [ "$minor" -le 35 ]
