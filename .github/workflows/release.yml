name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The binaries run on any system whose glibc is at least as new as Debian 12's. buildah needs the privileges.
    container:
      image: rust:1.95-bookworm
      options: --privileged
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 22
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install the tools
        run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends buildah python3-pip python3-venv \
            gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user
          rustup target add aarch64-unknown-linux-gnu
          micromamba create --quiet --yes --prefix /opt/tools --channel conda-forge kubernetes-helm=4.2.0 syft=1.44.0
          echo /opt/tools/bin >>"$GITHUB_PATH"
      - name: Build the artifacts
        env:
          # An overlay file system cannot be mounted on the container's own.
          STORAGE_DRIVER: vfs
        run: |
          deploy/release --architecture amd64 --architecture arm64 \
            --tag "$GITHUB_REF_NAME" --image "ghcr.io/${GITHUB_REPOSITORY,,}" target/artifacts
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/artifacts
          compression-level: 0
          if-no-files-found: error

  # This job can write to the repository and has the signing key, so it compiles nothing and runs no third-party build scripts.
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
      - name: Sign the checksums if the repository has a key
        env:
          # An ASCII-armored GnuPG secret key without a passphrase.
          SIGNING_KEY: ${{ secrets.RELEASE_SIGNING_KEY }}
        run: |
          [ -n "$SIGNING_KEY" ] || exit 0
          GNUPGHOME=$(mktemp -d)
          export GNUPGHOME
          trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
          gpg --batch --import <<<"$SIGNING_KEY"
          gpg --batch --armor --detach-sign SHA256SUMS
      - name: Push the images and the chart
        run: |
          version=${GITHUB_REF_NAME#v}
          repository=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for architecture in amd64 arm64; do
            docker load --input "sojourn-$version-linux-$architecture-images.tar.gz"
            for tag in "$version" "$version-dev"; do
              docker tag "sojourn:$tag" "$repository:$tag-$architecture"
              docker push "$repository:$tag-$architecture"
            done
          done
          combine() { docker buildx imagetools create --tag "$repository:$1" "$repository:$2"-{amd64,arm64}; }
          combine "$version" "$version"
          combine "$version-dev" "$version-dev"
          # A prerelease, such as 1.0.0-rc.1, does not move the floating tags.
          if [[ $version != *-* ]]; then
            combine latest "$version"
            combine dev "$version-dev"
          fi
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push "sojourn-$version.tgz" "oci://$repository/charts"
      - name: Create the release
        run: |
          options=(--repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes)
          if [[ $GITHUB_REF_NAME == *-* ]]; then options+=(--prerelease); fi
          gh release create "$GITHUB_REF_NAME" "${options[@]}" ./*
