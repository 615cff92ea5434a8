# Builds and tests the packages on each architecture. A tag vVERSION also drafts a release with them and with
# the symbols of their stripped binary.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  packages:
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal
      - run: cargo xtask dist
      - name: Check that the tag names this version
        if: github.ref_type == 'tag'
        env:
          ARCH: ${{ matrix.arch }}
        run: test -f "target/dist/chronik-${GITHUB_REF_NAME#v}-linux-$ARCH.tar.gz"
      - name: Install the packages, produce a record and read a backtrace
        run: sudo CI=true python3 -B tests/deploy/run.py test_packages
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: target/dist/chronik*
          if-no-files-found: error

  release:
    if: github.ref_type == 'tag'
    needs: packages
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - run: helm package deploy/helm/chronik --destination dist
      - run: sha256sum chronik* >SHA256SUMS
        working-directory: dist
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --notes-file CHANGELOG.md
