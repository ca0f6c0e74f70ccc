# See docs/releasing.md.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: 1.100.1
  TEST: ${{ endsWith(github.ref_name, '-test') && 'true' || '' }}
jobs:
  ci:
    uses: ./.github/workflows/ci.yml
  nightly-tier:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
    - uses: actions/checkout@v6
      with:
        persist-credentials: false
    - uses: ./.github/actions/test-host
    - run: as-root cargo xtask test --nightly nightly
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The Containerfile's base image. Binaries that are linked with its glibc run on more systems than the runner's.
    container: docker.io/library/rust:1.95.0-bookworm@sha256:6258907abe69656e41cd992e0b705cdcfabcbbe3db374f92ed2d47121282d4a1
    steps:
    - uses: actions/checkout@v6
      with:
        persist-credentials: false
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
    # A test release builds the latest etcd patches from source.
    - uses: actions/setup-go@v6
      if: env.TEST
      with:
        go-version: "1.27"
        cache: false
    - run: cargo xtask release --tag "$GITHUB_REF_NAME" ${TEST:+--test} --build-only --rehearse
    - uses: actions/upload-artifact@v7
      with:
        name: build-${{ matrix.runner }}
        path: target/dist
  build-macos:
    strategy:
      matrix:
        # arm64 and amd64. Each runner builds for itself, because the build runs its binary.
        runner: [macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      # By default, the C dependencies would be compiled for the runner's version of macOS.
      MACOSX_DEPLOYMENT_TARGET: "11.0"
    steps:
    - uses: actions/checkout@v6
      with:
        persist-credentials: false
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
    - run: cargo xtask release --tag "$GITHUB_REF_NAME" ${TEST:+--test} --build-only
    - uses: actions/upload-artifact@v7
      with:
        name: build-${{ matrix.runner }}
        path: target/dist
  push:
    needs: [ci, nightly-tier, build, build-macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: read
      packages: write
    steps:
    - uses: actions/checkout@v6
      with:
        persist-credentials: false
    - uses: actions/download-artifact@v8
      with:
        pattern: build-*
        merge-multiple: true
        path: target/builds
    - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
      env:
        TOKEN: ${{ github.token }}
    - run: >-
        cargo xtask release --tag "$GITHUB_REF_NAME" ${TEST:+--test} --builds target/builds
        --registry "ghcr.io/${GITHUB_REPOSITORY,,}"
        --download-url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME"
    - uses: actions/upload-artifact@v7
      with:
        name: dist
        path: target/dist
  # Separate jobs can be retried without a second push, which `cargo xtask release` refuses.
  sign:
    needs: push
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
      # cosign exchanges this token for a certificate that names this workflow and the tag.
      id-token: write
    steps:
    - uses: actions/checkout@v6
      with:
        persist-credentials: false
    - uses: actions/download-artifact@v8
      with:
        name: dist
        path: target/dist
    - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
      env:
        TOKEN: ${{ github.token }}
    - run: >-
        cargo xtask release --tag "$GITHUB_REF_NAME" ${TEST:+--test} --sign target/dist
        --registry "ghcr.io/${GITHUB_REPOSITORY,,}"
  draft:
    needs: sign
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
    - uses: actions/download-artifact@v8
      with:
        name: dist
    - uses: actions/attest-build-provenance@v3
      with:
        subject-checksums: SHA256SUMS
    - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag ${TEST:+--prerelease} --notes "See CHANGELOG.md." ./*
      env:
        GH_REPO: ${{ github.repository }}
        GH_TOKEN: ${{ github.token }}
  site:
    needs: sign
    if: ${{ !endsWith(github.ref_name, '-test') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: github-pages
    permissions:
      pages: write
      id-token: write
    steps:
    - uses: actions/deploy-pages@v5
