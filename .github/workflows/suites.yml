# Runs suites of `cargo xtask test-all` on one machine, for the other workflows.
name: Suites

on:
  workflow_call:
    inputs:
      suites:
        description: Names of the suites, separated by spaces
        type: string
        required: true

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # xtask installs packages of Debian 12 that Ubuntu lacks. The tests run pods, so they need root with all privileges,
    # and an init process that reaps orphans.
    container:
      image: rust:1-bookworm
      options: --privileged --init
      volumes:
      # The overlay mounts of pods cannot be on the container's own overlay.
      - /tmp
      - /usr/local/lib/android:/unused/android
      - /usr/share/dotnet:/unused/dotnet
    defaults:
      run: {shell: bash}
    steps:
    - name: Free the disk space of the runner's unused SDKs
      run: find /unused -mindepth 2 -delete
    # The suite `upgrade` builds the previous release from the history.
    - uses: actions/checkout@v7
      with: {persist-credentials: false, fetch-depth: 0}
    - name: Prepare the container
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        apt-get update
        apt-get install --yes --no-install-recommends iproute2 zstd
        rustup toolchain install
    - uses: actions/setup-node@v7
      with: {node-version: 26}
    - uses: mamba-org/setup-micromamba@v3
      with: {init-shell: none, micromamba-binary-path: /usr/local/bin/micromamba}
    # All suites share the debug build, and the gate compiles all of its dependencies.
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: debug
        save-if: ${{ inputs.suites == 'gate' && github.ref == 'refs/heads/main' }}
    - name: Run the suites
      env:
        SUITES: ${{ inputs.suites }}
      run: xargs cargo xtask test-all <<< "$SUITES"
    # The cache would keep their directories without the files, and xtask would take the tools for installed.
    - name: Keep the tools out of the cache
      run: rm -rf target/tools target/tmp
