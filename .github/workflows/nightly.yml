# The stages of `.ci/run nightly`, each on machines of its own.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  seeds:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    container: rust:bookworm
    strategy:
      fail-fast: false
      matrix:
        shard: [0, 1, 2, 3]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      # Each run has seeds that no earlier run had. A repeated run keeps its number, and so its seeds.
      - name: Choose the seeds
        env:
          FIRST_SEED: 1000000 # smaller seeds are used during development
          SEEDS_PER_SHARD: 10000
          SHARD: ${{ matrix.shard }}
          SHARDS: ${{ strategy.job-total }}
        run: |
          from=$((FIRST_SEED + (GITHUB_RUN_NUMBER * SHARDS + SHARD) * SEEDS_PER_SHARD))
          echo "SEEDS=$from..$((from + SEEDS_PER_SHARD))" | tee -a "$GITHUB_ENV" "$GITHUB_STEP_SUMMARY"
      - run: .ci/run seeds
      - name: Keep the log and the reports of failing seeds
        if: failure() || cancelled()
        uses: actions/upload-artifact@v4
        with:
          name: seeds-${{ matrix.shard }}-${{ github.run_attempt }}
          path: target/ci

  stage:
    name: ${{ matrix.stage }}
    runs-on: ubuntu-latest
    timeout-minutes: 330
    container:
      # gate.yml explains the image and the options.
      image: rust:bookworm
      options: --privileged --init --shm-size 1g
    strategy:
      fail-fast: false
      matrix:
        stage: [heavy, clients, lint-tests, rustdoc, smoke, sim-pages, coverage, mutants, fuzzers, long, benchmark]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - if: matrix.stage == 'long' || matrix.stage == 'clients'
        uses: mamba-org/setup-micromamba@v2
      - run: .ci/run ${{ matrix.stage }}
      - if: failure() || cancelled() || matrix.stage == 'benchmark'
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.stage }}-${{ github.run_attempt }}
          path: |
            target/ci
            target/benchmark/report.*
