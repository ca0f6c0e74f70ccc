//! Steps through the file changes of a process with `ptrace(2)`. A callback runs before each change, and can kill the
//! process instead.
//!
//! Only named files under one directory count, because anonymous files vanish with the process. All tracing happens on
//! one thread, as the kernel requires.

mod call;

use std::collections::BTreeMap;
use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use nix::libc;
use nix::sys::ptrace::{self, Options};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

/// How long one run may take.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The kind of file change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Call {
    /// Creation or truncation on open.
    Make,
    MakeDir,
    /// A write or a change of length.
    Write,
    /// A flush to disk.
    Sync,
    Rename,
    Link,
    Remove,
    /// A change of mode, owner or timestamps.
    Attributes,
}

/// A change that the program is about to make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub call: Call,
    pub path: PathBuf,
    /// The source of a rename.
    pub from: Option<PathBuf>,
    /// How often the same call changed the same file, this time included.
    pub nth: usize,
}

/// The callback's decision for the traced process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuation {
    Go,
    /// Kills the process before the change.
    Kill,
    /// Requests termination after the change.
    Terminate,
}

/// The outcome of a traced run, and its steps.
#[derive(Debug)]
pub struct Traced {
    pub killed: bool,
    /// The exit code, if the process exited normally.
    pub code: Option<i32>,
    pub steps: Vec<Step>,
    pub stderr: String,
}

/// Traces a command until it exits.
pub fn trace(
    command: &Command,
    below: &Path,
    mut each: impl FnMut(&Step) -> Continuation + Send,
) -> Traced {
    // The kernel reports canonical paths.
    let below = below.canonicalize().unwrap();
    // A dedicated thread waits only for its own children, not for those of other tests.
    thread::scope(|scope| {
        let tracer = scope.spawn(|| {
            #[expect(clippy::zombie_processes, reason = "the tracer waits for it")]
            let mut child = stopped(command);
            let pid = Pid::from_raw(child.id().try_into().unwrap());
            let (running, over) = channel();
            let watchdog = scope.spawn(move || end_late(pid, &over));
            let mut traced = Tracer::begin(pid, &below).run(&mut each);
            drop::<Sender<()>>(running);
            assert!(watchdog.join().unwrap(), "it hung: {:?}", traced.steps);
            let mut stderr = child.stderr.take().unwrap();
            stderr.read_to_string(&mut traced.stderr).unwrap();
            traced
        });
        tracer.join().unwrap()
    })
}

/// Kills the process on timeout. Returns whether it exited in time.
fn end_late(pid: Pid, over: &std::sync::mpsc::Receiver<()>) -> bool {
    let in_time = over.recv_timeout(TIMEOUT) == Err(RecvTimeoutError::Disconnected);
    if !in_time {
        kill(pid, Signal::SIGKILL).unwrap();
    }
    in_time
}

/// Spawns a shell that stops itself before executing the command.
fn stopped(command: &Command) -> Child {
    let mut shell = Command::new("sh");
    shell.args(["-c", "kill -STOP $$; exec \"$0\" \"$@\""]);
    shell.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    // The output fits into a pipe buffer.
    shell.stdin(Stdio::null()).stdout(Stdio::null());
    shell.stderr(Stdio::piped()).process_group(0);
    let child = shell.spawn().unwrap();
    let pid = Pid::from_raw(child.id().try_into().unwrap());
    let status = waitpid(pid, Some(WaitPidFlag::WUNTRACED)).unwrap();
    assert_eq!(status, WaitStatus::Stopped(pid, Signal::SIGSTOP));
    child
}

struct Tracer<'a> {
    pid: Pid,
    below: &'a Path,
    steps: Vec<Step>,
    counts: BTreeMap<(Call, PathBuf), usize>,
}

impl<'a> Tracer<'a> {
    fn begin(pid: Pid, below: &'a Path) -> Self {
        let options = Options::PTRACE_O_TRACESYSGOOD
            | Options::PTRACE_O_TRACECLONE
            | Options::PTRACE_O_TRACEFORK
            | Options::PTRACE_O_TRACEVFORK
            | Options::PTRACE_O_EXITKILL;
        if let Err(errno) = ptrace::seize(pid, options) {
            panic!("no ptrace of a child, {errno}: kernel.yama.ptrace_scope has to be 0 or 1");
        }
        kill(pid, Signal::SIGCONT).unwrap();
        Self {
            pid,
            below,
            steps: Vec::new(),
            counts: BTreeMap::new(),
        }
    }

    fn run(mut self, each: &mut impl FnMut(&Step) -> Continuation) -> Traced {
        let any = WaitPidFlag::__WALL | WaitPidFlag::__WNOTHREAD;
        loop {
            match waitpid(None, Some(any)).unwrap() {
                WaitStatus::PtraceSyscall(thread) => {
                    let step = self.step(thread);
                    let then = step.as_ref().map_or(Continuation::Go, &mut *each);
                    self.steps.extend(step);
                    match then {
                        Continuation::Go => {}
                        Continuation::Kill => kill(self.pid, Signal::SIGKILL).unwrap(),
                        Continuation::Terminate => kill(self.pid, Signal::SIGTERM).unwrap(),
                    }
                    go_on(thread, None);
                }
                WaitStatus::PtraceEvent(thread, _, _) => go_on(thread, None),
                WaitStatus::Stopped(thread, signal) => go_on(thread, Some(signal)),
                WaitStatus::Exited(pid, code) if pid == self.pid => {
                    return self.ended(false, Some(code));
                }
                WaitStatus::Signaled(pid, signal, _) if pid == self.pid => {
                    return self.ended(signal == Signal::SIGKILL, None);
                }
                // Another thread has exited.
                WaitStatus::Exited(..) | WaitStatus::Signaled(..) => {}
                odd @ (WaitStatus::Continued(_) | WaitStatus::StillAlive) => panic!("{odd:?}"),
            }
        }
    }

    fn ended(self, killed: bool, code: Option<i32>) -> Traced {
        Traced {
            killed,
            code,
            steps: self.steps,
            stderr: String::new(),
        }
    }

    /// Returns the thread's pending change, or `None` if there is none.
    fn step(&mut self, thread: Pid) -> Option<Step> {
        // The thread may have been killed in the meantime.
        let info = ptrace::syscall_info(thread).ok()?;
        if info.op != libc::PTRACE_SYSCALL_INFO_ENTRY {
            return None;
        }
        let change = call::of(thread)?;
        if !change.path.starts_with(self.below) || call::is_unnamed(&change.path) {
            return None;
        }
        let key = (change.call, change.path.clone());
        let nth = self.counts.entry(key).or_default();
        *nth += 1;
        Some(Step {
            call: change.call,
            path: change.path,
            from: change.from,
            nth: *nth,
        })
    }
}

fn go_on(thread: Pid, signal: Option<Signal>) {
    match ptrace::syscall(thread, signal) {
        // It was killed.
        Ok(()) | Err(Errno::ESRCH) => {}
        Err(errno) => panic!("ptrace: {errno}"),
    }
}

/// Kills a process at its first change, then at its second, and so on until a run completes. Returns the steps of that
/// run. Repeated changes to one file are sampled at powers of two.
///
/// `run` prepares the files, traces with the given callback, and checks the resulting state.
pub fn each_step(mut run: impl FnMut(&mut Question<'_>) -> Traced) -> Vec<Step> {
    for dies_at in 1.. {
        let mut counted = 0;
        let traced = run(&mut |step| {
            counted += usize::from(step.nth.is_power_of_two());
            if step.nth.is_power_of_two() && counted == dies_at {
                Continuation::Kill
            } else {
                Continuation::Go
            }
        });
        if !traced.killed {
            assert!(counted < dies_at, "it was to be killed: {traced:?}");
            assert_eq!(traced.code, Some(0), "{}", traced.stderr);
            return traced.steps;
        }
    }
    unreachable!()
}

/// The callback that runs before each change.
pub type Question<'a> = dyn FnMut(&Step) -> Continuation + Send + 'a;

/// Asserts that a power loss at any step loses no more than a kill: data is synced before a rename or link, and the
/// directory entry is synced before exit.
pub fn assert_synced(steps: &[Step]) {
    let (mut dirty, mut unlisted) = (Vec::new(), Vec::new());
    let mut renames = 0;
    for step in steps {
        match step.call {
            Call::Write => dirty.push(&step.path),
            Call::Sync => {
                dirty.retain(|it| **it != step.path);
                unlisted.retain(|it| *it != step.path);
            }
            Call::Rename => {
                let from = step.from.as_ref().unwrap();
                let lost = dirty.iter().find(|it| it.starts_with(from));
                assert_eq!(
                    lost, None,
                    "not on the disk as it gets its name: {steps:#?}"
                );
                unlisted.push(step.path.parent().unwrap());
                renames += 1;
            }
            Call::Make | Call::MakeDir | Call::Link | Call::Remove | Call::Attributes => {}
        }
    }
    assert!(renames > 0, "{steps:#?}");
    assert_eq!(unlisted, Vec::<&Path>::new(), "{steps:#?}");
}
