name: ci

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm
      # The tests create namespaces and mounts.
      options: --privileged --init
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/tools
      - run: .ci/run
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: logs
          path: |
            target/ci
            target/browser/*.png
