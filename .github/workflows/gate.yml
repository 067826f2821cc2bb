name: gate

on:
  push:
    branches: ["**"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      # Tests use Debian 12's packages of etcd 3.4 and Chromium.
      image: rust:1.95.0-bookworm
      # Tests create namespaces, mounts and control groups. `--init` reaps the members that they kill.
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run
      - if: failure() || cancelled()
        uses: actions/upload-artifact@v4
        with:
          name: gate-${{ github.run_attempt }}
          path: target/ci
