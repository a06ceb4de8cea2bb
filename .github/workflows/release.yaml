# Publishes the package, the signed image with its SBOM, and the signed chart of a tag.
# CONTRIBUTING.md lists what it needs. It has never run.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yaml

  build:
    runs-on: ubuntu-24.04
    environment: release
    env:
      REPOSITORY: ${{ vars.REGISTRY }}/${{ vars.REGISTRY_PATH }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - uses: azure/setup-helm@v4
      - run: make dist TAG="$GITHUB_REF_NAME" IMAGE="$REPOSITORY/unmoor"
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist/
          if-no-files-found: error

  image-and-chart:
    needs: [test, build]
    runs-on: ubuntu-24.04
    environment: release
    env:
      REGISTRY: ${{ vars.REGISTRY }}
      REPOSITORY: ${{ vars.REGISTRY }}/${{ vars.REGISTRY_PATH }}
      REGISTRY_USER: ${{ vars.REGISTRY_USER }}
    outputs:
      image-digest: ${{ steps.publish.outputs.image-digest }}
      chart-digest: ${{ steps.publish.outputs.chart-digest }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist/
      - uses: azure/setup-helm@v4
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - name: Log in to the registry
        env:
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          : "${REGISTRY:?set the variable REGISTRY in the environment release}"
          docker login "$REGISTRY" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          helm registry login "$REGISTRY" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
      - name: Publish the image, and then the chart that refers to its tag
        id: publish
        shell: bash # This sets pipefail.
        run: |
          version=${GITHUB_REF_NAME#v}
          docker buildx build --platform linux/amd64,linux/arm64 --file Containerfile \
            --tag "$REPOSITORY/unmoor:$version" --sbom=true --metadata-file "$RUNNER_TEMP/image.json" --push .
          helm push "dist/unmoor-$version.tgz" "oci://$REPOSITORY/charts" 2>&1 | tee "$RUNNER_TEMP/chart.log"
          image=$(jq --exit-status --raw-output '."containerimage.digest"' "$RUNNER_TEMP/image.json")
          chart=$(grep -oP '^Digest: \Ksha256:\w+' "$RUNNER_TEMP/chart.log")
          printf 'image-digest=%s\nchart-digest=%s\n' "$image" "$chart" >>"$GITHUB_OUTPUT"

  # A separate job keeps the workflow's identity from the build and its actions.
  sign:
    needs: image-and-chart
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write # The identity replaces a signing key.
    env:
      REGISTRY: ${{ vars.REGISTRY }}
      REPOSITORY: ${{ vars.REGISTRY }}/${{ vars.REGISTRY_PATH }}
      REGISTRY_USER: ${{ vars.REGISTRY_USER }}
    steps:
      - uses: sigstore/cosign-installer@v4.1.2 # It has no tag v4.
      - name: Sign the digests that were pushed, because a tag can move
        env:
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
          IMAGE_DIGEST: ${{ needs.image-and-chart.outputs.image-digest }}
          CHART_DIGEST: ${{ needs.image-and-chart.outputs.chart-digest }}
        run: |
          cosign login "$REGISTRY" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          cosign sign --yes "$REPOSITORY/unmoor@$IMAGE_DIGEST"
          cosign sign --yes "$REPOSITORY/charts/unmoor@$CHART_DIGEST"

  # A package index never accepts the same version twice, so this job comes last.
  package:
    needs: sign
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write # Trusted publishing needs no stored token.
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist/
      - name: Leave out the chart package
        run: rm dist/*.tgz
      - uses: pypa/gh-action-pypi-publish@release/v1
