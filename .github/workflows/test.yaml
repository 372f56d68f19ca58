name: Test
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}
jobs:
  test:
    runs-on: ubuntu-24.04
    container:
      image: golang:1.26-bookworm
      options: --privileged --volume /dev:/dev
    env: {GIT_CONFIG_COUNT: 1, GIT_CONFIG_KEY_0: safe.directory, GIT_CONFIG_VALUE_0: "*"}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/cache@v4
        with:
          path: ~/.cache/cleave
          key: ${{ github.job }}-${{ hashFiles('integration/toolchain/**') }}
      - run: .ci/run
