name: Nightly
on:
  schedule:
  - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: 1.95.0
jobs:
  nightly:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # Seeds follow from the run number, so every night has new ones and a retry has the same.
        include:
        - name: slow-1
          command: cargo xtask test --nightly --shard 1/8
        - name: slow-2
          command: cargo xtask test --nightly --shard 2/8
        - name: slow-3
          command: cargo xtask test --nightly --shard 3/8
        - name: slow-4
          command: cargo xtask test --nightly --shard 4/8
        - name: slow-5
          command: cargo xtask test --nightly --shard 5/8
        - name: slow-6
          command: cargo xtask test --nightly --shard 6/8
        - name: slow-7
          command: cargo xtask test --nightly --shard 7/8
        - name: slow-8
          command: cargo xtask test --nightly --shard 8/8
        - name: advisories
          command: cargo xtask advisories
        - name: properties
          command: PROPTEST_RNG_SEED=$GITHUB_RUN_NUMBER cargo test --locked
        - name: simulation
          command: DRUID_SEEDS=$((GITHUB_RUN_NUMBER * 200))..$((GITHUB_RUN_NUMBER * 200 + 200)) cargo xtask test simulation
        - name: chaos
          command: cargo xtask chaos --seed "$GITHUB_RUN_NUMBER" --minutes 20
        - name: fuzz
          command: cargo xtask fuzz --seconds 300
    steps:
    - uses: actions/checkout@v6
      with:
        persist-credentials: false
        # The release tests install the chart of an earlier commit.
        fetch-depth: 0
    - uses: ./.github/actions/test-host
    - run: as-root ${{ matrix.command }}
    - if: failure()
      uses: actions/upload-artifact@v7
      with:
        name: ${{ matrix.name }}-logs
        path: |
          target/tests
          target/chaos
          dev/fuzz/artifacts
