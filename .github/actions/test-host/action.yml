name: Prepare a test host
description: Installs Rust, Go, Node.js and Python, restores the cache, and lets the test suite run as root.
inputs:
  cache:
    description: The name of the cache. Only the first job with a name saves it, so each job of a matrix needs its own.
    default: ${{ github.job }}
runs:
  using: composite
  steps:
  - shell: bash
    run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt --target aarch64-apple-darwin
  - uses: actions/setup-go@v6
    with:
      go-version: "1.27"
      cache: false
  - uses: actions/setup-node@v6
    with:
      node-version: 26
  - uses: actions/setup-python@v6
    with:
      python-version-file: .python-version
  - uses: actions/cache@v5
    with:
      path: ~/.cache/druid
      key: ${{ inputs.cache }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
      restore-keys: ${{ inputs.cache }}-
  - shell: bash
    # The suite keeps its temporary files in memory only if /dev/shm has 8 GiB free, and the default is half of 16 GB.
    run: sudo mount -o remount,size=10G /dev/shm
  - shell: bash
    run: |
      # Test nodes require root, and sudo would hide the runner's toolchains.
      mkdir -p "$RUNNER_TEMP/bin" ~/.cache/druid
      cat >"$RUNNER_TEMP/bin/as-root" <<'END'
      #!/bin/sh
      # Later steps read the logs and the cache as the runner's user.
      trap 'sudo chown -R "$USER" . ~/.cache' EXIT
      sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" "$@"
      END
      chmod +x "$RUNNER_TEMP/bin/as-root"
      echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
