# Makes the files of a release for amd64 and arm64, as artifacts of the run. Publishes nothing. See docs/deployment.md.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  # Each processor has its own runner: the scripts run the program for its version, man page and completions.
  packages:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    # As in packaging/Containerfile. Programs that are linked with the runner's newer glibc might not start on Debian 12.
    container: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Build the programs
        run: cargo build --release --locked --package pbcache --package pbtune
      - name: Compare the tag with the version
        if: github.ref_type == 'tag'
        run: |
          version=$(target/release/pbcache --version)
          [ "$version" = "pbcache ${GITHUB_REF_NAME#v}" ] || { echo "::error::The tag is $GITHUB_REF_NAME, but the program is $version."; exit 1; }
      - name: Make the archive and the Debian package
        run: |
          # The files get the commit's date, and the checkout belongs to another user.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          packaging/release
      - uses: actions/upload-artifact@v4
        with:
          name: part-packages-${{ matrix.architecture }}
          path: target/dist/pbcache*
          if-no-files-found: error

  image:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Build and test the image
        run: tests/run container
      - name: Save the image
        run: |
          version=$(docker run --rm pbcache-test --version)
          version=${version#pbcache }
          docker tag pbcache-test "pbcache:$version-$ARCHITECTURE"
          docker save "pbcache:$version-$ARCHITECTURE" | gzip --no-name >"$RUNNER_TEMP/pbcache-image-$version-$ARCHITECTURE.tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: part-image-${{ matrix.architecture }}
          path: ${{ runner.temp }}/pbcache-image-*.tar.gz
          if-no-files-found: error

  gather:
    needs: [packages, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: part-*
          merge-multiple: true
          path: dist
      # Here, because the runner has helm and Rust's image has not.
      - name: Pack the chart
        run: helm package packaging/helm/pbcache --app-version "$(dpkg-deb --field dist/pbcache_*_amd64.deb Version)" --destination dist
      - name: List the checksums of all files
        working-directory: dist
        run: sha256sum pbcache* | tee SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: dist
          if-no-files-found: error
