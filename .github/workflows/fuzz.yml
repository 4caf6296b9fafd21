# Fuzzes every target once a week, and keeps the inputs that fail.
name: Fuzz

on:
  schedule:
  - cron: "43 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    - run: rustup toolchain install
    - run: cargo xtask fuzz 120
    - uses: actions/upload-artifact@v7
      if: failure()
      with: {name: failed-inputs, path: target/fuzz/*-*}
