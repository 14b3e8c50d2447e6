name: weekly
on:
  schedule:
    - cron: '17 3 * * 1'
  workflow_dispatch:
permissions:
  contents: read
jobs:
  all:
    uses: ./.github/workflows/legs.yml
    with:
      legs: --all
      minutes: 360
      # The other versions of PostgreSQL run in a chroot, which needs mounts.
      container-options: --privileged
