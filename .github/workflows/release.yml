# Tests, builds, tries and publishes the release of a version tag. Started by hand, it stops before publishing.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test-all:
    uses: ./.github/workflows/test-all.yml

  build:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    # A binary needs at most the glibc that it was built with, and the image's base is Debian 12.
    # Installing that base mounts file systems, which needs privileges.
    container:
      image: rust:1-bookworm
      options: --privileged
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    - run: rustup toolchain install
    - run: cargo xtask release
      env:
        BIREME_MAINTAINER: ${{ vars.BIREME_MAINTAINER }}
    - uses: actions/upload-artifact@v7
      with:
        name: dist-${{ matrix.runner }}
        path: target/dist
        if-no-files-found: error

  try:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    - uses: actions/download-artifact@v8
      with:
        name: dist-${{ matrix.runner }}
        path: dist
    - name: Install the release with the action, and start a cluster
      uses: ./
      with:
        url: file://${{ github.workspace }}/dist
        nodes: 2
        run: bireme get nodes
    - name: Run a pod with a Linux and a Wasm container
      run: sudo "$(command -v bireme)" demo

  publish:
    needs: [test-all, try]
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
    - uses: actions/download-artifact@v8
      with: {pattern: dist-*, path: parts}
    - name: Merge the files of both architectures
      run: |
        mkdir dist
        for part in parts/*; do cp "$part"/* dist/; done
        sort --unique parts/*/SHA256SUMS > dist/SHA256SUMS
        cd dist
        sha256sum --check --strict SHA256SUMS
    - name: Publish the release
      env:
        GH_TOKEN: ${{ github.token }}
        GH_REPO: ${{ github.repository }}
        PRERELEASE: ${{ contains(github.ref_name, '-') }}
      run: |
        gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --prerelease="$PRERELEASE" \
          --title "Bireme ${GITHUB_REF_NAME#v}" \
          --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
