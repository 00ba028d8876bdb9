# Builds the packages and the image for both processors from a tag. It keeps them as files of the run, and publishes nothing.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false

      - name: Compare the tag with the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml

      # A build on Debian 12 runs on all supported systems. A build on the runner would need its newer glibc.
      - name: Build the packages
        run: |
          docker run --rm --volume "$PWD:/source" --workdir /source rust:1-bookworm scripts/package --for "$ARCHITECTURE"
          sudo chown -R "$(id -u):$(id -g)" target

      - name: Build the image, and start it
        run: |
          image="plimsoll:${GITHUB_REF_NAME#v}"
          docker build --file deploy/container/Containerfile --tag "$image" .
          docker run --detach --name plimsoll "$image"
          docker exec plimsoll /usr/bin/plimsoll cluster wait --spus 1 --timeout 60s
          docker exec plimsoll /usr/bin/plimsoll topic create hello
          echo hello | docker exec --interactive plimsoll /usr/bin/plimsoll produce hello
          docker exec plimsoll /usr/bin/plimsoll consume hello --from earliest --until-end | grep -x hello
          docker rm --force --volumes plimsoll
          cd target/package
          file="plimsoll-${GITHUB_REF_NAME#v}-$ARCHITECTURE-image.tar"
          docker save --output "$file" "$image"
          sha256sum "$file" >>SHA256SUMS

      - uses: actions/upload-artifact@v4
        with:
          name: plimsoll-${{ matrix.architecture }}
          path: target/package
          if-no-files-found: error
