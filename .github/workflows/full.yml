name: Full

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    # The engines need cgroups v1, and a skipped step fails this job. Set the repository variable FULL_RUNNER to the
    # label of a runner that has them.
    runs-on: ${{ vars.FULL_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: 360
    container:
      image: rust:1.95-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds the previous release from the history.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD"
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run full
