# Runs every suite, in parts: each night, and before a release is published.
name: All tests

on:
  schedule:
  - cron: "17 2 * * *"
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  part:
    strategy:
      fail-fast: false
      matrix:
        # A test of xtask compares this line with its list of suites.
        suites: [gate, extended docs overhead, upgrade rootless, docker sdks, s3 release, host, arm64]
    uses: ./.github/workflows/suites.yml
    with:
      suites: ${{ matrix.suites }}
