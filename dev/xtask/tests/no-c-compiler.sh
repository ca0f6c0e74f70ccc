#!/bin/sh
# Replaces the C compiler and the archiver for macOS, which need Apple's SDK. It creates their output files empty,
# because `cargo check` never reads them.
previous=
for argument; do
  if [ "$previous" = -o ]; then
    : >"$argument"
  fi
  case $argument in
    *.a) : >"$argument" ;;
    # The crate cc identifies the compiler by the output of the preprocessor.
    -E) echo '"clang"' ;;
  esac
  previous=$argument
done
