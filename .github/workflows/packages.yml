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
          - lint clients hosts few-latest console
          - contract adapters
          - dotnet buses e2e bookstore
          - rabbitmq kafka tls few-bad-days
          - programs old-runners old-inbox portable
    uses: ./.github/workflows/legs.yml
    with:
      legs: ${{ matrix.legs }}
