name: CI
on:
  pull_request:
  push:
    branches: [main]
  workflow_call:
permissions:
  contents: read
env:
  # rust-toolchain.toml follows stable, where a new lint would fail an unchanged commit.
  RUSTUP_TOOLCHAIN: 1.100.1
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
    - uses: actions/checkout@v6
      with:
        persist-credentials: false
    - uses: ./.github/actions/test-host
    - run: as-root .ci/run
    - if: failure()
      uses: actions/upload-artifact@v7
      with:
        name: test-logs
        path: target/tests
  book:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
    - uses: actions/checkout@v6
      with:
        persist-credentials: false
    - run: cargo install --locked mdbook --version 0.5.2
    - run: mdbook build
    - uses: actions/upload-pages-artifact@v5
      with:
        path: target/book
        # The release workflow deploys this artifact, and may be retried days later.
        retention-days: 7
