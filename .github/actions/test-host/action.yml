name: Prepare a test host
description: Installs Rust and Go, restores the cache, and lets the test suite run as root.
runs:
  using: composite
  steps:
  - shell: bash
    run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
  - uses: actions/setup-go@v6
    with:
      go-version: "1.26"
      cache: false
  - uses: actions/cache@v5
    with:
      path: ~/.cache/druid
      key: ${{ github.job }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
      restore-keys: ${{ github.job }}-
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
