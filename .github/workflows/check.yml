# For forks: make check-full on the PostgreSQL of each Debian, which is 15, 17 and 18.
name: check
on: [push, pull_request]
jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        debian: [bookworm, trixie, forky]
    runs-on: ubuntu-latest
    container: debian:${{ matrix.debian }}
    steps:
      - run: apt-get update && apt-get install -y ca-certificates git make
      - uses: actions/checkout@v4
      - run: make check
      - run: make check SUITE=rest
