name: Nightly
on:
  schedule:
  - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: 1.100.1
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
      with:
        cache: ${{ matrix.name }}
    - run: as-root ${{ matrix.command }}
    - if: failure()
      uses: actions/upload-artifact@v7
      with:
        name: ${{ matrix.name }}-logs
        path: |
          target/tests
          target/chaos
          dev/fuzz/artifacts
  # Covers what the test suite replaces: Docker, kind, the build with cargo-auditable, and etcd's official archives.
  local-cluster:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
    - uses: actions/checkout@v6
      with:
        persist-credentials: false
    - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
    - name: Follow docs/getting-started/local-cluster.md
      run: |
        # The commands are the first code block of each numbered section.
        awk '/^## / { wanted = /^## [0-9]/ }
          /^```/ { if (inside) wanted = 0; inside = !inside; next }
          inside && wanted' docs/getting-started/local-cluster.md >"$RUNNER_TEMP/commands"
        # The page's loop stops at a failed build, which must fail this job.
        sed -i 's/|| break$//' "$RUNNER_TEMP/commands"
        bash -euxo pipefail "$RUNNER_TEMP/commands"
    - run: kubectl apply -f deploy/example.yaml
    - run: kubectl wait etcd/main --for=condition=AllMembersReady --timeout=10m
    - if: failure()
      run: kubectl describe pods --all-namespaces
