# A tag builds a release, and publishes it once its files have passed `.ci/run all`. See "Releases" in CONTRIBUTING.md.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  all:
    uses: ./.github/workflows/all.yml

  # Only this job may write, and it runs no code of the repository or of its dependencies.
  publish:
    needs: all
    runs-on: ubuntu-latest
    timeout-minutes: 30
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    env:
      TAG: ${{ github.ref_name }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      - uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: SHA256SUMS
      - name: Push the images and the chart
        id: push
        env:
          REGISTRY: ${{ vars.REGISTRY }}
          LOGIN: ${{ vars.REGISTRY_USER || github.actor }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD || !vars.REGISTRY_USER && github.token || '' }}
        run: |
          buildah login --username "$LOGIN" --password-stdin "${REGISTRY%%/*}" <<<"$PASSWORD"
          push() { # push NAME ARCHIVE..
            local repository archive
            repository=$(tar -xOf "$2" manifest.json | jq -r '.[0].RepoTags[0]')
            buildah manifest create "$1"
            for archive in "${@:2}"; do buildah manifest add "$1" "oci-archive:$PWD/$archive"; done
            buildah manifest push --all --digestfile "$RUNNER_TEMP/digest" "$1" "docker://$repository"
            echo "$1=${repository%:*}" >>"$GITHUB_OUTPUT"
            echo "$1-digest=$(cat "$RUNNER_TEMP/digest")" >>"$GITHUB_OUTPUT"
          }
          push image quorate-[0-9]*.oci.tar
          push kubeadm quorate-kubeadm-*.oci.tar
          helm registry login --username "$LOGIN" --password-stdin "${REGISTRY%%/*}" <<<"$PASSWORD"
          helm push "quorate-${TAG#v}.tgz" "oci://$REGISTRY/charts"
      - uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.push.outputs.image }}
          subject-digest: ${{ steps.push.outputs.image-digest }}
      - uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.push.outputs.kubeadm }}
          subject-digest: ${{ steps.push.outputs.kubeadm-digest }}
      - name: Create a draft of the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          [[ $TAG == *-* ]] && is_candidate=true || is_candidate=false
          gh release create "$TAG" --draft --prerelease="$is_candidate" --verify-tag --title "Quorate ${TAG#v}" --notes-file NOTES.md ./*
