# Builds the files of a release, and attaches them to the run. Nothing is published.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - run: packaging/check-version "$GITHUB_REF_NAME"

  files:
    needs: version
    runs-on: ubuntu-24.04
    # A program does not run with an older C library than the one with which it was built.
    container:
      image: rust:1.95.0-bookworm
      options: --init
    timeout-minutes: 120
    strategy:
      matrix:
        include:
          - {step: archive, path: target/archive}
          - {step: package, path: target/debian/*.deb}
          - {step: chart, path: target/chart}
          - {step: wheel, path: target/wheel}
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/tools
      - run: .ci/full ${{ matrix.step }}
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.step }}
          path: ${{ matrix.path }}
          if-no-files-found: error

  image:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: packaging/build-image
      - uses: actions/upload-artifact@v4
        with:
          name: image
          path: target/image
          if-no-files-found: error
