# Checks the locked dependencies against the RustSec advisories every day.
name: Advisories

on:
  schedule:
  - cron: "29 5 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    - run: rustup toolchain install
    - uses: taiki-e/install-action@v2
      with: {tool: cargo-deny}
    - run: cargo deny --locked --workspace check advisories
