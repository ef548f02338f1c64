# Runs the checks, builds the files of a release, and attaches them to a draft. A person publishes that.
# Started by hand on a branch, it is a rehearsal without the draft.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - run: packaging/check-version "$GITHUB_REF_NAME"
        if: github.ref_type == 'tag'

  ci:
    needs: version
    uses: ./.github/workflows/ci.yml

  nightly:
    needs: version
    uses: ./.github/workflows/nightly.yml

  files:
    needs: version
    name: ${{ matrix.name }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: linux-x86_64, runner: ubuntu-24.04, script: packaging/build-release, files: target/files/x86_64-unknown-linux-gnu}
          - {name: linux-aarch64, runner: ubuntu-24.04-arm, script: packaging/build-release, files: target/files/aarch64-unknown-linux-gnu}
          - {name: macos-x86_64, runner: macos-15-intel, script: packaging/build-release, files: target/files/x86_64-apple-darwin}
          - {name: macos-aarch64, runner: macos-15, script: packaging/build-release, files: target/files/aarch64-apple-darwin}
          - {name: chart, runner: ubuntu-24.04, script: packaging/build-chart, files: target/chart}
          - {name: collection, runner: ubuntu-24.04, script: packaging/build-collection, files: target/collection}
          - {name: client, runner: ubuntu-24.04, script: packaging/build-wheel, files: target/wheel}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: ${{ matrix.script }}
      - run: packaging/build-image target/dist/bellwether && mv target/image/* ${{ matrix.files }}
        if: matrix.name == 'linux-x86_64'
      - uses: actions/upload-artifact@v6
        with:
          name: files-${{ matrix.name }}
          path: ${{ matrix.files }}
          if-no-files-found: error

  draft:
    needs: [ci, nightly, files]
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v7
        with:
          pattern: files-*
          merge-multiple: true
          path: target/draft
      - run: packaging/draft-release "$GITHUB_REF_NAME" target/draft
        env:
          GH_TOKEN: ${{ github.token }}
