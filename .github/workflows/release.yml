# Builds and tests the packages on each architecture. A tag vVERSION also publishes the image and the chart in this
# repository's container registry, and drafts a release with the packages, the symbols and the compose files.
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
      - run: sudo apt-get update && sudo apt-get install --yes busybox-static
      - run: cargo xtask dist
      - name: Check that the tag names this version
        if: github.ref_type == 'tag'
        env:
          ARCH: ${{ matrix.arch }}
        run: test -f "target/dist/chronik-${GITHUB_REF_NAME#v}-linux-$ARCH.tar.gz"
      - name: Unpack the packages, produce a record and read a backtrace
        run: sudo CI=true python3 -B tests/deploy/run.py test_packages
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: target/dist/chronik*
          if-no-files-found: error

  # For development only. A failure here does not hold back the release for Linux.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install stable --profile minimal
      - run: cargo build --locked --release -p chronik
      - name: Produce, kill the node, restart it and consume
        run: |
          export PATH="$PWD/target/release:$PATH"
          for value in first second; do
            chronik start --data-dir target/data --create-topic orders:1 &
            chronik health --wait 60s
            echo "$value" | chronik produce orders
            chronik consume orders --from-beginning >target/consumed
            kill -9 $!
            wait $! || true
          done
          printf 'first\nsecond\n' | cmp - target/consumed
      - name: Pack the wheel and the npm package, and run the test of docs/testing.md
        run: |
          python3 deploy/testing/pack.py target/release/chronik target/dist
          python3 -m venv target/venv
          target/venv/bin/pip install target/dist/*.whl pytest confluent-kafka
          sed -n '/^import pytest/,/consumer.close/p' docs/testing.md >target/test_orders.py
          target/venv/bin/pytest target/test_orders.py

  release:
    if: github.ref_type == 'tag'
    needs: packages
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      REGISTRY: ghcr.io
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - name: Log in to the registry
        env:
          TOKEN: ${{ github.token }}
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$TOKEN"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$TOKEN"
      - name: Name the image after the repository, in the chart and the compose files
        run: |
          image="$REGISTRY/${GITHUB_REPOSITORY,,}"
          echo "IMAGE=$image" >>"$GITHUB_ENV"
          sed -i "s|localhost/chronik|$image|" deploy/helm/chronik/values.yaml deploy/compose/*.yaml
          helm package deploy/helm/chronik --destination dist
          for file in deploy/compose/*.yaml; do cp "$file" "dist/chronik-compose-${file##*/}"; done
      - name: Publish the image for all architectures, and the chart
        run: |
          version="${GITHUB_REF_NAME#v}"
          test -f "dist/chronik-$version.tgz"
          buildah manifest create chronik
          for archive in dist/*.oci.tar; do buildah manifest add chronik "oci-archive:$archive"; done
          buildah manifest push --all chronik "docker://$IMAGE:$version"
          buildah manifest create shell
          for archive in dist/*.oci-shell.tar; do buildah manifest add shell "oci-archive:$archive"; done
          buildah manifest push --all shell "docker://$IMAGE:$version-shell"
          helm push "dist/chronik-$version.tgz" "oci://$IMAGE/charts"
      - run: sha256sum chronik* >SHA256SUMS
        working-directory: dist
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --notes-file CHANGELOG.md
