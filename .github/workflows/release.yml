# Runs every check, builds the files of a release, and attaches them to the run. Nothing is published.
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

  ci:
    needs: version
    uses: ./.github/workflows/ci.yml

  nightly:
    needs: version
    uses: ./.github/workflows/nightly.yml

  files:
    needs: [ci, nightly]
    runs-on: ubuntu-24.04
    # A program does not run with an older C library than the one with which it was built.
    container:
      image: rust:1.95.0-bookworm
      options: --init
    timeout-minutes: 120
    strategy:
      matrix:
        include:
          - {step: packages, path: target/debian/*.deb}
          - {step: chart, path: target/chart}
          - {step: wheel, path: target/wheel}
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/tools
        with:
          cache: ${{ matrix.step }}
      - run: .ci/full ${{ matrix.step }}
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.step }}
          path: ${{ matrix.path }}
          if-no-files-found: error

  program:
    needs: [ci, nightly]
    runs-on: ${{ matrix.runner }}
    # Linux builds in a container for the same reason as above.
    container: ${{ matrix.container && fromJSON('{"image":"rust:1.95.0-bookworm","options":"--init"}') || null }}
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        include:
          - {name: linux-x86_64, runner: ubuntu-24.04, container: true}
          - {name: linux-aarch64, runner: ubuntu-24.04-arm, container: true}
          - {name: macos-x86_64, runner: macos-15-intel, container: false}
          - {name: macos-aarch64, runner: macos-15, container: false}
    steps:
      - uses: actions/checkout@v5
      - if: matrix.container
        run: |
          apt-get update && apt-get install --yes python3-pip
          # The checkout belongs to the user of the host, and the build asks Git for its commit.
          git config --global --add safe.directory "$PWD"
      - if: ${{ !matrix.container }}
        uses: actions/setup-python@v6
        with:
          python-version: "3.13"
      - run: rustup component add llvm-tools
      - run: packaging/build-archive
      - run: packaging/build-program-wheel target/dist/bellwether
      - run: packaging/try-program target/archive/*.tar.gz
      - run: packaging/try-program target/program-wheel/*.whl
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.name }}
          path: |
            target/archive
            target/program-wheel
          if-no-files-found: error

  image:
    needs: [ci, nightly]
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
