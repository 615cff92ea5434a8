# The gate, for every pull request and every commit on main.
name: gate

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  # A newer clippy has new lints, which must not fail an unrelated change.
  RUSTUP_TOOLCHAIN: "1.95.0"

jobs:
  gate:
    name: ${{ matrix.tier }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - tier: gate
            command: bash .ci/run
          - tier: slow
            command: cargo xtask verify --only setup --only build --only slow
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy --component rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.tier }}
      - name: Install micromamba, with which the tests get MinIO
        run: |
          conda create --yes --quiet --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
          sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
      # As root, because the tests of disks mount volumes.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" ${{ matrix.command }}
      # The cache action prunes the files that it does not know, which would leave the tools half installed.
      - name: Leave only cargo's output for the cache
        run: |
          sudo find target -mindepth 1 -maxdepth 1 -type d ! -name debug ! -name sim -exec rm -rf {} +
          sudo chown -R "$USER" target "$HOME/.cargo"
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.tier }}
          path: target/verify/*.log
