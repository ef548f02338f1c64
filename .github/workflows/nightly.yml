# Every step of .ci/full, in jobs that each stay far below the limit of six hours. A release calls it, too.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  full:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95.0-bookworm
      # The tests create namespaces, mounts and control groups. Their Docker engine cannot keep its data on overlayfs.
      options: --privileged --init --cgroupns=host --volume /var/tmp
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        # The steps of a job share their builds.
        include:
          - {name: source, steps: warnings documentation licences advisories protobuf}
          - {name: simulation, steps: simulation seeds}
          - {name: fuzz, steps: fuzz}
          - {name: processes, steps: volumes long tours queue traffic releases}
          - {name: grader, steps: grader laptop}
          - {name: load, steps: benches sizing churn floods overload soak health}
          - {name: etcd, steps: etcd robustness}
          - {name: etcd-suites, steps: end-to-end storage kubeadm}
          - {name: network, steps: network distant}
          - {name: clients, steps: clients recipes python schema conformance browser lessons}
          - {name: containers, steps: containers kubelet}
          - {name: hosts, steps: hosts newest-ansible}
          - {name: upgrade, steps: upgrade}
          - {name: platforms, steps: platforms}
          - {name: packages, steps: packages chart collection wheel}
    name: ${{ matrix.name }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases.
          fetch-depth: 0
      - uses: ./.github/actions/tools
        with:
          cache: ${{ matrix.name }}
      - run: .ci/full --keep-going ${{ matrix.steps }}
        # A release builds and tries these files itself, on real machines of each platform.
        if: github.ref_type != 'tag' || (matrix.name != 'packages' && matrix.name != 'platforms')
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: logs-${{ matrix.name }}
          path: |
            target/ci
            target/browser/*.png
