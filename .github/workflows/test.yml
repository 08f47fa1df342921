name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  linux:
    uses: ./.github/workflows/checks.yml
    with:
      suite: --all

  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install ${{ env.RUSTUP_TOOLCHAIN }} --profile default
      - run: cargo xtask ci

  # Windows has no nodes, and the tests of the command start some.
  windows:
    runs-on: windows-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install ${{ env.RUSTUP_TOOLCHAIN }} --profile minimal --no-self-update
      - run: cargo test --locked --tests --package pentad-engine --package pentad-local-backend
      - run: cargo xtask dist archive --profile dev
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: cargo xtask dist wheel --profile dev
