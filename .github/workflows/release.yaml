name: Release
on:
  push: {tags: ["v*"]}
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions: {contents: read}
jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        # The parts are defined in integration/suites/releasecheck.go, and a test there compares this list with them.
        part: [quick, long, install, node, cluster, guest]
    runs-on: ubuntu-24.04
    container:
      image: golang:1.26-bookworm
      # --init: the runner's own PID 1 reaps no orphans, and tests wait until processes are gone.
      # /dev: loop devices that are made later have to appear in the container.
      # /tmp: containerd's overlay mounts can't have their layers on the container's own overlay.
      options: --privileged --init --volume /dev:/dev --volume /tmp
      # Tools of the runner's image that no step uses. A runner promises only 14 GB, which Go's caches and the tests' disks need.
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
        - /usr/local/.ghcup:/unused/ghcup
    env: {GIT_CONFIG_COUNT: 1, GIT_CONFIG_KEY_0: safe.directory, GIT_CONFIG_VALUE_0: "*"}
    timeout-minutes: 360
    steps:
      - run: find /unused -mindepth 2 -delete
        if: runner.environment == 'github-hosted'
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/cache@v4
        with:
          path: ~/.cache/cleave
          key: ${{ github.job }}-${{ matrix.part }}-${{ hashFiles('integration/toolchain/**') }}
      - run: make release-check PART=${{ matrix.part }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: release-check-${{ matrix.part }}
          path: dist/release-check
  files:
    needs: check
    runs-on: ubuntu-24.04
    container:
      image: golang:1.26-bookworm
    env: {GIT_CONFIG_COUNT: 1, GIT_CONFIG_KEY_0: safe.directory, GIT_CONFIG_VALUE_0: "*"}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false}
      - run: make release
      - uses: actions/upload-artifact@v4
        with: {name: release, path: dist/release}
