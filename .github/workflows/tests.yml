name: Tests

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 2 * * 0'
  workflow_dispatch:
    inputs:
      target:
        description: Make target
        type: choice
        options: [check-heavy, check-all]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}-${{ inputs.target || github.event_name }}
  cancel-in-progress: true

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: debian:12
      # Tests mount file systems and create namespaces, leave orphans to be reaped, and run Chromium.
      options: --privileged --init --shm-size 2g
    env:
      TARGET: ${{ inputs.target || github.event_name == 'schedule' && 'check-all' || 'check-heavy' }}
    steps:
      - name: Install git and make
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends ca-certificates git make
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/cache@v4
        with:
          path: ~/.cache/ccache
          key: ccache-tests-${{ github.sha }}
          restore-keys: ccache-tests-
      # Alone and first, so that nothing heavier has installed a package that it lacks.
      - run: make check
      - uses: mamba-org/setup-micromamba@v2
        if: env.TARGET == 'check-all'
        with:
          init-shell: none
      - run: make "$TARGET" CHECK=--keep-going
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: test-results
          path: |
            build/check
            build/e2e
