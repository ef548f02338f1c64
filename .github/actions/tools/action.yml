name: tools
description: Adds the other languages' toolchains to a container of Debian 12 with Rust, and caches the Rust dependencies.
inputs:
  cache:
    description: Keeps the caches of a matrix apart, because its jobs build different profiles.
    default: ""
runs:
  using: composite
  steps:
    - run: .ci/prepare-container
      shell: bash
    - uses: actions/setup-go@v6
      with:
        go-version-file: tests/etcd/programs/go.mod
        cache: false
    - uses: actions/setup-node@v5
      with:
        node-version: 20
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
    - uses: Swatinem/rust-cache@v2
      with:
        key: ${{ inputs.cache }}
        cache-on-failure: true
