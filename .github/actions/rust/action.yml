name: rust
description: Installs the pinned toolchain, and tools from crates.io
inputs:
  tools:
    description: Crates to install, as name@version
    default: ""
runs:
  using: composite
  steps:
    # Pinned: new lints and changed instruction counts must not fail an unrelated change.
    - run: rustup toolchain install 1.95.0 --profile minimal --component clippy,rustfmt && rustup default 1.95.0
      shell: bash
    - run: xargs cargo install --debug --locked <<<"$TOOLS"
      if: inputs.tools != ''
      env:
        TOOLS: ${{ inputs.tools }}
      shell: bash
