# Checks the dependencies against RustSec's and npm's advisories. It is not part of the gate, because a new advisory must
# not fail an unrelated change.
name: advisories

on:
  schedule:
    - cron: "17 5 * * *"
  pull_request:
    paths: [Cargo.lock, deny.toml, crates/chronik-console/web/package-lock.json]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: python3 -m venv target/tools/venv && target/tools/venv/bin/pip install -r xtask/tools-requirements.txt
      - run: target/tools/venv/bin/cargo-deny --locked check advisories
      - run: npm audit --omit=dev
        if: ${{ !cancelled() }}
        working-directory: crates/chronik-console/web
