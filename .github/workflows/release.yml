# A tag builds and publishes a release. A run by hand only builds the files. See "Releases" in CONTRIBUTING.md.
name: release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
  IMAGE_REPOSITORY: ${{ vars.REGISTRY && format('{0}/quorate', vars.REGISTRY) || '' }}

jobs:
  gate:
    uses: ./.github/workflows/gate.yml

  build:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      # gate.yml explains the image and the options.
      image: rust:bookworm
      options: --privileged --init --shm-size 1g
    # No step uses a cache, because other workflows can write to it.
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - run: apt-get update -qq && apt-get install -y -qq iproute2 jq python3-venv qemu-user-static systemd umoci
      - run: .ci/run advisories
      - run: packaging/release
      - run: packaging/try
      - run: packaging/try-images
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/packages/release
          if-no-files-found: error
          overwrite: true

  # Only this job may write, and it runs no code of the repository or of its dependencies.
  publish:
    if: github.event_name == 'push'
    needs: [gate, build]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      - name: Push the images and the chart
        if: vars.REGISTRY
        env:
          REGISTRY: ${{ vars.REGISTRY }}
          LOGIN: ${{ vars.REGISTRY_USER || github.actor }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD || !vars.REGISTRY_USER && github.token || '' }}
        run: |
          buildah login --username "$LOGIN" --password-stdin "${REGISTRY%%/*}" <<<"$PASSWORD"
          buildah manifest create images
          for image in *.oci.tar; do buildah manifest add images "oci-archive:$PWD/$image"; done
          buildah manifest push --all images "docker://$IMAGE_REPOSITORY:${TAG#v}"
          helm registry login --username "$LOGIN" --password-stdin "${REGISTRY%%/*}" <<<"$PASSWORD"
          helm push "quorate-${TAG#v}.tgz" "oci://$REGISTRY/charts"
      - name: Create a draft of the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$TAG" --draft --verify-tag --title "Quorate ${TAG#v}" --notes-file NOTES.md ./*
