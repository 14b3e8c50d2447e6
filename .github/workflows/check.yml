name: check
on: [push, pull_request]
permissions:
  contents: read
jobs:
  check:
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04]
        postgres: [15, 16, 17, 18]
        # Only a real Arm processor can show a missing memory barrier.
        include:
          - os: ubuntu-24.04-arm
            postgres: 18
    env:
      PG_CONFIG: /usr/lib/postgresql/${{ matrix.postgres }}/bin/pg_config
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ankane/setup-postgres@v1
        with:
          postgres-version: ${{ matrix.postgres }}
          dev-files: true
      # Naming the shell turns on pipefail.
      - run: make check DEPTH=all SUBJECT=-host 2>&1 | tee "$RUNNER_TEMP/check.log"
        shell: bash
      # The log has the diffs of failed tests, and the server logs of failed TAP tests.
      - if: ${{ failure() }}
        uses: actions/upload-artifact@v4
        with:
          name: postgres-${{ matrix.postgres }}-${{ matrix.os }}
          path: ${{ runner.temp }}/check.log

  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ankane/setup-postgres@v1
        with:
          postgres-version: 17
      # With Apple's own tools, as a user would install it.
      - run: make && make install && make installcheck TAP_TESTS=
      - if: ${{ failure() }}
        run: find . -name regression.diffs -exec cat {} +
      - name: Install the tools that temporary servers need
        run: |
          brew install bash coreutils gnu-sed gnu-tar
          for formula in coreutils gnu-sed gnu-tar; do
            echo "$(brew --prefix)/opt/$formula/libexec/gnubin" >>"$GITHUB_PATH"
          done
      - run: make demo
      - run: make check TESTS="module tap" COPT=
