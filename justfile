# Development tasks. `just` lists them, each with the last line of its comment. `cargo sim`, `cargo sim-debug` and
# `cargo instructions` are aliases in .cargo/config.toml.

set shell := ["bash", "-euo", "pipefail", "-c"]

last_release := `awk 'NR == 1 { print $2 }' .ci/releases`

# lists the recipes
[default]
help:
    @just --list --unsorted

# runs the pre-commit checks except the tests; writes only to the target directory
check:
    .ci/check

# applies clippy's fixes and rustfmt
fix:
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    cargo fmt --all

# With `--package`, cargo would resolve other features, and compile the simulator again.
# updates the trace snapshots and the list of each property's known bugs; review the diff before you commit it
bless:
    INSTA_UPDATE=always cargo test --workspace --lib --test it -- scenarios:: bug_baselines::
    git status --short snapshots sim/src/judge

# Separate from `bless`, because it also builds the example with its bug.
# updates the output in the README and the tutorial; check that their text still describes it
bless-tutorial:
    .ci/tutorial --bless

# regenerates the screenshots in docs/pictures
screenshots:
    docs/pictures/make

# This detects miscompilation. An optimised incremental build of rustc 1.95 can read a `None` in the core as a
# value, which shows in about one seed of 300.
# compares the traces of the release build with those of an optimised incremental build
compare-builds seeds="1500":
    cargo build --locked --release --package lessor-sim --target-dir "${CARGO_TARGET_DIR:-target}/other" \
        --config profile.release.incremental=true \
        --config profile.release.package.lessor.codegen-units=64 \
        --config profile.release.package.lessor.opt-level=2 \
        --config profile.release.package.lessor-sim.codegen-units=64 \
        --config profile.release.package.lessor-sim.opt-level=2
    cargo sim determinism --seeds {{ seeds }} --against "${CARGO_TARGET_DIR:-target}/other/release/lessor-sim"

# A failure prints the command that replays it. `filter` is a package, such as `lessor`, or a part of a fuzzer's
# name, such as `peer`. Only a package spares the build of the simulator.
# runs the fuzzer of each part on fresh seeds, for `seconds` each (docs/internals/testing.md)
fuzz seconds="10" filter="":
    .ci/fuzz {{ quote(seconds) }} {{ quote(filter) }}

# mutates the core, and lists the mutants that survive its tests (docs/internals/testing.md)
mutants *ARGS:
    @cargo mutants --version >/dev/null 2>&1 || { \
        echo "cargo-mutants is missing; run: cargo install --locked cargo-mutants@27.1.0" >&2; \
        exit 1; \
    }
    @cargo nextest --version >/dev/null 2>&1 || { \
        echo "cargo-nextest is missing; run: cargo install --locked cargo-nextest@0.9.143" >&2; \
        exit 1; \
    }
    NEXTEST_PROFILE=mutants cargo mutants --test-tool nextest --output target {{ ARGS }}

# samples `most` mutants of lessor and lessor-raft, and counts those that a campaign alone detects (docs/internals/testing.md)
mutants-campaign most="60" *ARGS:
    cargo sim bugs --mutants {{ most }} --seeds 300 --no-tests --shrink 0s {{ ARGS }}

# counts the seeds that take each branch of the shipped crates, and prints the rarest (docs/internals/testing.md)
coverage *ARGS:
    python3 -B sim/coverage/rare_branches.py {{ ARGS }}

# runs the fuzz targets for FUZZ_SECONDS each, 60 by default, on the nightly toolchain (docs/internals/testing.md)
fuzz-targets:
    dev/fuzz/run

# injects random faults into three real processes under load (docs/internals/raft.md)
torture rounds="200":
    STRICT_TIMING=1 TORTURE_ROUNDS={{ rounds }} cargo test --release --package lessor-raft --test it -- processes::torture --nocapture

# `LESSOR_RAFT_RELEASED=$(hosts/raft/released member) just trials` runs them on the last release.
# runs the operational fault trials at full size, and reports times and memory (docs/reference/measurements.md)
trials name="":
    STRICT_TIMING=1 TRIALS_FULL=1 cargo test --release --package lessor-raft --test it -- processes::trials::{{ name }} --nocapture --test-threads 1

# tests a rolling upgrade of lessor-raft from a release, by default the last
upgrade from=last_release:
    member=$(RELEASE={{ from }} hosts/raft/released member); STRICT_TIMING=1 LESSOR_RAFT_RELEASED=$member \
        cargo test --workspace --test it -- processes::upgrade --nocapture

# runs the benchmarks of the core and the driver (docs/reference/measurements.md)
bench *ARGS:
    cargo bench --package lessor --all-features {{ ARGS }}

# `--noisy` adds a cache-thrashing neighbour.
# compares the core with etcd's lessor and a plain heap (dev/peers/README.md)
bench-peers *ARGS:
    dev/peers/run {{ ARGS }}

# measures the throughput and failover time of lessor-raft, and compares it with the last release (docs/reference/measurements.md)
bench-cluster:
    released=$(hosts/raft/released bench); RELEASED_BENCH=$released cargo bench --package lessor-raft --bench cluster

# runs etcd's clients and their test suites against lessor-server; `bench` and `memory` compare it with etcd (docs/reference/measurements.md)
consumers *STEPS:
    hosts/etcd/consumers/run {{ STEPS }}

# Not part of `check`, because building cargo-deny takes a third as long as all tests.
# checks the advisories, licences and sources of all dependencies (deny.toml)
deny:
    @cargo deny --version >/dev/null 2>&1 || { \
        echo "cargo-deny is missing; run: cargo install --locked cargo-deny@0.20.2" >&2; \
        exit 1; \
    }
    cargo deny --all-features check --hide-inclusion-graph advisories licenses bans sources

# `MSRV_TOOLCHAIN` names a linked toolchain of that version, in place of rustup's.
# checks the crates with the minimum supported Rust version; their tests may need a newer one
check-msrv:
    #!/usr/bin/env bash
    set -euo pipefail
    oldest=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    toolchain=${MSRV_TOOLCHAIN:-$oldest}
    [[ $(rustc "+$toolchain" --version 2>/dev/null) == "rustc $oldest."* ]] || {
        echo "Rust $oldest is missing; run: rustup toolchain install $oldest --profile minimal" >&2
        exit 1
    }
    cargo "+$toolchain" check --locked --package lessor --package lessor-raft --package lessor-raft-cli --package lessor-spec --package lessor-test \
        --package lessor-sim --package lessor-server --package lessor-etcd-sim --all-features --target-dir "${CARGO_TARGET_DIR:-target}/msrv"

# `NEWEST_TOOLCHAIN` names a linked toolchain, in place of rustup's stable one.
# checks the crates with the newest Rust, which must give no warning
check-newest:
    #!/usr/bin/env bash
    set -euo pipefail
    toolchain=${NEWEST_TOOLCHAIN:-stable}
    rustc "+$toolchain" --version
    cargo "+$toolchain" check --locked --workspace --all-targets --target-dir "${CARGO_TARGET_DIR:-target}/newest" \
        --config 'target."cfg(all())".rustflags=["-D", "warnings"]'

# runs the manual and the examples of a release, by default the last, against today's crates (docs/internals/releasing.md)
programs of=last_release:
    .ci/programs {{ of }}

# runs the long checks of a release, or the named parts: fresh seeds, banks, programs, upgrades, installs (docs/internals/releasing.md)
release *PARTS:
    .ci/release {{ PARTS }}
