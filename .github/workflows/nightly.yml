name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm
      # The tests create namespaces, mounts and control groups. Their Docker engine cannot keep its data on overlayfs.
      options: --privileged --init --cgroupns=host --volume /var/tmp
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases.
          fetch-depth: 0
      - uses: ./.github/actions/tools
      - run: .ci/full --keep-going
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: logs
          path: |
            target/ci
            target/browser/*.png
