//! The system calls that not every operating system has. Only Linux can supervise etcd, so elsewhere the calls on
//! processes fail with `ENOTSUP`. The kubectl plugin and the commands on backups do not need them.

pub use calls::{adopt_orphans, await_exit, exchange, exit_with_parent, punch_hole};

#[cfg(target_os = "linux")]
mod calls {
    use std::fs::File;
    use std::ops::Range;
    use std::path::Path;

    use nix::fcntl::{AT_FDCWD, FallocateFlags, RenameFlags, fallocate, renameat2};
    use nix::sys::prctl;
    use nix::sys::signal::Signal;
    use nix::sys::wait::{Id, WaitPidFlag, waitid};
    use nix::unistd::Pid;

    /// Exchanges two paths atomically.
    pub fn exchange(one: &Path, other: &Path) -> nix::Result<()> {
        renameat2(AT_FDCWD, one, AT_FDCWD, other, RenameFlags::RENAME_EXCHANGE)
    }

    /// Frees the blocks of a byte range, and keeps the size of the file.
    pub fn punch_hole(file: &File, Range { start, end }: Range<u64>) -> nix::Result<()> {
        let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        fallocate(file, mode, start.cast_signed(), (end - start).cast_signed())
    }

    /// Has the kernel kill this process when the thread that spawned it ends.
    pub fn exit_with_parent() -> nix::Result<()> {
        prctl::set_pdeathsig(Signal::SIGKILL)
    }

    /// Makes this process the parent of its orphaned descendants.
    pub fn adopt_orphans() -> nix::Result<()> {
        prctl::set_child_subreaper(true)
    }

    /// Waits until `child`, or by default any child, has exited. The child is not reaped, so its ID stays reserved.
    pub fn await_exit(child: Option<Pid>) -> nix::Result<Option<Pid>> {
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
        Ok(waitid(child.map_or(Id::All, Id::Pid), flags)?.pid())
    }
}

#[cfg(target_os = "macos")]
mod calls {
    use std::fs::File;
    use std::ops::Range;
    use std::path::Path;

    use nix::errno::Errno;
    use nix::unistd::Pid;
    use rustix::fs::{CWD, RenameFlags, renameat_with};

    pub fn exchange(one: &Path, other: &Path) -> nix::Result<()> {
        renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)
            .map_err(|it| Errno::from_raw(it.raw_os_error()))
    }

    pub fn punch_hole(_: &File, _: Range<u64>) -> nix::Result<()> {
        Err(Errno::ENOTSUP)
    }

    pub fn exit_with_parent() -> nix::Result<()> {
        Err(Errno::ENOTSUP)
    }

    pub fn adopt_orphans() -> nix::Result<()> {
        Err(Errno::ENOTSUP)
    }

    pub fn await_exit(_: Option<Pid>) -> nix::Result<Option<Pid>> {
        Err(Errno::ENOTSUP)
    }
}
