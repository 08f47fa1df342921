# Runs .ci/run: the slow checks each week, and the others for test.yml. The weekly run also simulates clusters,
# runs the sanitizers, and looks for advisories against the dependencies.
name: checks

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:
  workflow_call:
    inputs:
      suite:
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    # The script installs Debian's packages. Its tests mount file systems and create network namespaces.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
      volumes: ["/dev:/dev", "/mnt/tmp:/tmp"]
    env:
      SUITE: ${{ inputs.suite || '--slow' }}
    steps:
      - run: chmod 1777 /tmp
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup component add clippy rustfmt
      - run: bash .ci/run "$SUITE"

  advisories:
    if: ${{ !inputs.suite }}
    runs-on: ubuntu-latest
    timeout-minutes: 30
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: cargo install --locked cargo-deny --version '^0.19'
      - run: cargo deny --locked --all-features check advisories

  simulation:
    if: ${{ !inputs.suite }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      # Each run takes new seeds, and a repeated attempt takes the same ones.
      - run: cargo xtask stress sim --cluster --seeds 20000 --from "$((GITHUB_RUN_ID * 20000))"

  sanitizers:
    if: ${{ !inputs.suite }}
    strategy:
      fail-fast: false
      matrix:
        tool: [address, thread]
    runs-on: ubuntu-latest
    timeout-minutes: 180
    # The sanitizers switch off the randomisation of addresses, and stop threads to look for leaks.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
      - run: apt-get update -qq && apt-get install --yes -qq llvm
      - run: rustup component add rust-src
      - run: cargo xtask sanitize ${{ matrix.tool }}
