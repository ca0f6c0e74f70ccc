//! Configures glibc's allocator to return freed memory to the operating system.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// glibc reads this variable only at process start.
const TUNABLES: &str = "GLIBC_TUNABLES";

/// By default, glibc raises its thresholds to the largest buffer freed so far and retains that much memory. Setting
/// them explicitly disables this. The per-thread cache is disabled because its chunks prevent trimming the heap.
const MALLOC_SETTINGS: &str = "glibc.malloc.mmap_threshold=131072:glibc.malloc.trim_threshold=65536:\
                     glibc.malloc.top_pad=4096:glibc.malloc.arena_max=1:glibc.malloc.tcache_count=0";

/// Re-executes the process with the allocator settings, unless `GLIBC_TUNABLES` is already set. Otherwise a server
/// would retain the peak memory of its largest snapshot indefinitely.
pub(crate) fn give_back() {
    if std::env::var_os(TUNABLES).is_some() {
        return;
    }
    let Ok(program) = std::env::current_exe() else {
        return;
    };
    // `exec` returns only on failure. The process then continues with the default settings.
    let _ = Command::new(program)
        .args(std::env::args_os().skip(1))
        .env(TUNABLES, MALLOC_SETTINGS)
        .exec();
}
