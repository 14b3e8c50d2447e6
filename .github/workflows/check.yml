name: check
on: [push, pull_request]
permissions:
  contents: read
jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        postgres: [15, 16, 17, 18]
    env:
      PG_CONFIG: /usr/lib/postgresql/${{ matrix.postgres }}/bin/pg_config
    steps:
      - uses: actions/checkout@v4
      - uses: ankane/setup-postgres@v1
        with:
          postgres-version: ${{ matrix.postgres }}
          dev-files: true
      # Naming the shell turns on pipefail.
      - run: make check SUITE=server 2>&1 | tee "$RUNNER_TEMP/check.log"
        shell: bash
      # The log has the diffs of failed tests, and the server logs of failed TAP tests.
      - if: ${{ failure() }}
        uses: actions/upload-artifact@v4
        with:
          name: postgres-${{ matrix.postgres }}
          path: ${{ runner.temp }}/check.log
