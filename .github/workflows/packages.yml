name: packages
on: [push, pull_request]
permissions:
  contents: read
jobs:
  packages:
    strategy:
      fail-fast: false
      matrix:
        legs:
          - --full lint python-node console
          - --all contract
          - --full dotnet examples
          - --full rabbitmq kafka tls bad-days
          - --all compatibility portable
    uses: ./.github/workflows/legs.yml
    with:
      legs: ${{ matrix.legs }}
