name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The binaries run on any system whose glibc is at least as new as Debian 12's. buildah needs the privileges.
    container:
      image: rust:1.95-bookworm
      options: --privileged
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install buildah and Helm
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends buildah
          micromamba create --quiet --yes --prefix /opt/helm --channel conda-forge kubernetes-helm=4.2.0
          echo /opt/helm/bin >>"$GITHUB_PATH"
      - name: Build the artifacts
        env:
          # An overlay file system cannot be mounted on the container's own.
          STORAGE_DRIVER: vfs
        run: deploy/release --tag "$GITHUB_REF_NAME" --image "ghcr.io/${GITHUB_REPOSITORY,,}" target/artifacts
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/artifacts
          compression-level: 0
          if-no-files-found: error

  # This job can write to the repository, so it compiles nothing and runs no third-party build scripts.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      - name: Push the images and the chart
        run: |
          version=${GITHUB_REF_NAME#v}
          repository=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker load --input sojourn-*-images.tar.gz
          tags=("$version" "$version-dev")
          # A prerelease, such as 1.0.0-rc.1, does not move the floating tags.
          if [[ $version != *-* ]]; then tags+=(latest dev); fi
          for tag in "${tags[@]}"; do
            docker tag "sojourn:$tag" "$repository:$tag"
            docker push "$repository:$tag"
          done
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push "sojourn-$version.tgz" "oci://$repository/charts"
      - name: Create the release
        run: |
          options=(--repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes)
          if [[ $GITHUB_REF_NAME == *-* ]]; then options+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" "${options[@]}" ./*
