# Builds the files of a release once, and runs each stage of `.ci/run all` with them on a machine of its own.
name: all

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call: # for a release

permissions:
  contents: read

env:
  TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
  REGISTRY: ${{ vars.REGISTRY }}

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container: rust:1.95.0-bookworm
    # No step uses a cache, because other workflows can write to it.
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/peers/go.mod
          cache: false
      - run: apt-get update -qq && apt-get install -y -qq python3-venv umoci
      - run: packaging/release
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/candidate
          if-no-files-found: error

  list:
    runs-on: ubuntu-latest
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: echo "stages=$(.ci/run --list | awk '{ print $2 }' | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  stage:
    name: ${{ matrix.stage }}
    needs: [build, list]
    # GitHub's machines have no cgroups v1.
    runs-on: ${{ contains(fromJSON('["kubeadm", "helm"]'), matrix.stage) && vars.KUBERNETES_RUNNER || 'ubuntu-latest' }}
    # An hour for the stage, and the builds of a fresh clone.
    timeout-minutes: 90
    container:
      # gate.yml explains the image and the options.
      image: rust:1.95.0-bookworm
      options: --privileged --init --shm-size 1g
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # Tests build the programs of earlier commits.
          fetch-depth: 0
      - uses: ./.github/actions/tools
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/download-artifact@v4
        with:
          name: release
          path: target/candidate
      - run: .ci/run all "$STAGE"
        env:
          STAGE: ${{ matrix.stage }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.stage }}-${{ github.run_attempt }}
          path: |
            target/ci
            target/benchmark
