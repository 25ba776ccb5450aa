#!/bin/sh
# Cargo calls rustc through this for the crates of the workspace. Dependencies get no instrumentation, which saves time
# in the build and in the runs. The flags for LLVM are those of cargo-fuzz.
exec "$@" --cfg fuzzing --cap-lints warn -C opt-level=1 -C debug-assertions -C overflow-checks \
    -C passes=sancov-module \
    -C llvm-args=-sanitizer-coverage-level=4 \
    -C llvm-args=-sanitizer-coverage-inline-8bit-counters \
    -C llvm-args=-sanitizer-coverage-pc-table \
    -C llvm-args=-sanitizer-coverage-trace-compares
