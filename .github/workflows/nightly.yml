# The stages of `.ci/run all`, each on a machine of its own.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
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
    needs: list
    runs-on: ubuntu-latest
    # An hour for the stage, and the builds of a fresh clone.
    timeout-minutes: 90
    container:
      # gate.yml explains the image and the options.
      image: rust:bookworm
      options: --privileged --init --shm-size 1g
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run all ${{ matrix.stage }}
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.stage }}-${{ github.run_attempt }}
          path: |
            target/ci
            target/benchmark
