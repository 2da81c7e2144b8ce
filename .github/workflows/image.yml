# Pushes the daemon's image to GitHub's registry once a maintainer has published the draft release.
# It takes the images from that release instead of building them again.
name: Image

on:
  release:
    types: [published]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  push:
    runs-on: ubuntu-24.04
    permissions:
      attestations: write
      contents: read
      id-token: write
      packages: write
    env:
      GH_REPO: ${{ github.repository }}
      GH_TOKEN: ${{ github.token }}
    steps:
      - name: Download the images and verify their provenance
        run: |
          gh release download "$GITHUB_REF_NAME" --pattern 'coatcheck-image_*.tar.gz'
          for archive in coatcheck-image_*.tar.gz; do
            gh attestation verify "$archive" --repo "$GH_REPO" --source-ref "$GITHUB_REF"
          done
      - name: Push one image for both architectures
        id: push
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}
          version=${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for arch in amd64 arm64; do
            docker load --input "coatcheck-image_${version}_$arch.tar.gz"
            docker tag "coatcheck:$version" "$image:$version-$arch"
            docker push "$image:$version-$arch"
          done
          docker buildx imagetools create --tag "$image:$version" "$image:$version"-{amd64,arm64}
          digest=$(docker buildx imagetools inspect "$image:$version" --format '{{json .Manifest}}' | jq -er .digest)
          printf 'image=%s\ndigest=%s\n' "$image" "$digest" >>"$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@v3
        with:
          subject-name: ${{ steps.push.outputs.image }}
          subject-digest: ${{ steps.push.outputs.digest }}
          push-to-registry: true
