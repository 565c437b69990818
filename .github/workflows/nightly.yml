name: Nightly tests

on:
  schedule:
  - cron: 23 1 * * *
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        # Each has about ten minutes of tests, or one of the long checks
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27,
                28, 29, 30, 31, 32, 33, 34, 35, 36, 37, 38, 39, 40, 41, 42, 43, 44, 45, 46, 47, 48, 49, 50, 51, 52, 53, 54]
    env:
      CARGO_INCREMENTAL: 0
    runs-on: ubuntu-24.04
    timeout-minutes: 360  # The limit of hosted runners
    steps:
    - uses: actions/checkout@v6
      with:
        persist-credentials: false
        fetch-depth: 0  # The upgrade test builds an older commit
    - uses: ./.github/actions/prepare
    # The arm64 test needs Debian's packages
    - run: .github/in-debian 12 cargo xtask test --nightly --shard ${{ matrix.shard }}/${{ strategy.job-total }}
    - uses: actions/upload-artifact@v6
      if: ${{ !cancelled() }}
      with:
        name: results-${{ matrix.shard }}
        path: target/ci run/test-results/*.xml
        if-no-files-found: ignore
