name: Release
on:
  push: {tags: ["v*"]}
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions: {contents: read}
jobs:
  check:
    runs-on: ubuntu-24.04
    container:
      image: golang:1.26-bookworm
      options: --privileged --volume /dev:/dev
    env: {GIT_CONFIG_COUNT: 1, GIT_CONFIG_KEY_0: safe.directory, GIT_CONFIG_VALUE_0: "*"}
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/cache@v4
        with:
          path: ~/.cache/cleave
          key: ${{ github.job }}-${{ hashFiles('integration/toolchain/**') }}
      - run: make release-check
      - uses: actions/upload-artifact@v4
        if: always()
        with: {name: release-check, path: dist/release-check}
  files:
    needs: check
    runs-on: ubuntu-24.04
    container:
      image: golang:1.26-bookworm
    env: {GIT_CONFIG_COUNT: 1, GIT_CONFIG_KEY_0: safe.directory, GIT_CONFIG_VALUE_0: "*"}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false}
      - run: make release
      - uses: actions/upload-artifact@v4
        with: {name: release, path: dist/release}
