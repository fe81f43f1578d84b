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
  stages:
    runs-on: ubuntu-24.04
    outputs:
      list: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        env:
          EXTENDED: ${{ (inputs.target == 'check-all' || github.event_name == 'schedule') && 'extended' || '' }}
        # Each job runs the set-up of its group.
        run: |
          stages=$(scripts/check.sh --list light heavy ${EXTENDED:+"$EXTENDED"} | grep -v 'setup$')
          echo "stages=$(echo "$stages" | jq -cRn '[inputs]')" >>"$GITHUB_OUTPUT"

  check:
    needs: stages
    name: ${{ matrix.stage }}
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.stages.outputs.list) }}
    # The Kubernetes tests need control groups v1, which GitHub's runners lack.
    runs-on: ${{ matrix.stage == 'extended-kubernetes' && vars.KUBERNETES_RUNNER || 'ubuntu-24.04' }}
    timeout-minutes: ${{ startsWith(matrix.stage, 'extended') && 360 || 90 }}
    container:
      image: debian:12
      # Tests mount file systems and create namespaces, leave orphans to be reaped, and run Chromium.
      options: --privileged --init --shm-size 2g
    env:
      STAGE: ${{ matrix.stage }}
      WERROR: 1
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
          path: |
            ~/.cache/ccache
            ~/.cache/reitos/clang-tidy
            ~/.cache/reitos/test-durations
          key: tests-${{ matrix.stage }}-${{ github.sha }}
          restore-keys: tests-${{ matrix.stage }}-
      - uses: mamba-org/setup-micromamba@v2
        if: startsWith(matrix.stage, 'extended')
        with:
          init-shell: none
      # A light stage gets only the light set-up, so that nothing heavier installs a package that it lacks.
      - name: Run the stage
        run: |
          for group in light heavy extended; do
            if scripts/check.sh --list "$group" | grep -qx "$STAGE"; then
              setup=$(scripts/check.sh --list "$group" | sed -n 1p)
            fi
          done
          scripts/check.sh --strict "$setup" "$STAGE"
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: test-results-${{ matrix.stage }}
          path: |
            build/check
            build/e2e
