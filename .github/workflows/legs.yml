# Runs legs of .ci/run, on the Debian release whose packages the suites install.
name: legs
on:
  workflow_call:
    inputs:
      legs:
        description: The arguments of .ci/run
        type: string
        required: true
      minutes:
        type: number
        default: 60
      container-options:
        type: string
        default: ''
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    container:
      image: node:20-bookworm
      # Without an init process, the servers that tests kill would remain as zombies.
      options: --init --shm-size=1g ${{ inputs.container-options }}
    steps:
      # Earlier releases are built from their commits.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-dotnet@v4
        with:
          dotnet-version: 10.0.x
      # A test's sandbox has a fixed PATH.
      - run: ln -s "$(command -v dotnet)" /usr/local/bin/dotnet
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: echo "$LEGS" | xargs .ci/run
        env:
          LEGS: ${{ inputs.legs }}
          CI_LOGS: /tmp/ci-logs
      - if: ${{ failure() || cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: logs ${{ inputs.legs }}
          path: /tmp/ci-logs
