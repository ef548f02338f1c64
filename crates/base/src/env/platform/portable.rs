//! The implementation for any Unix. It documents what each function promises on all platforms.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind};

use super::{CpuLimit, MachineMemory, Segments, Usage};

/// Opens a file a second time, for writes that bypass the page cache and are durable when they return.
pub(crate) fn open_direct(_file: &File) -> Option<File> {
    None
}

/// The path that an open file has now, even if it was renamed.
pub(crate) fn current_path(_file: &File) -> Option<PathBuf> {
    None
}

/// Removes a part of a file from the page cache, so that the next read goes to the disk.
pub fn forget_cached(_file: &File, _offset: u64, _len: u64) {}

/// Returns the space of a part of a file to the file system.
pub fn punch_hole(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A file without a name, for temporary data.
pub(crate) fn nameless_file() -> io::Result<File> {
    tempfile::tempfile()
}

/// Lowers the priority of the current thread, if threads have priorities of their own. POSIX's `nice` applies to
/// the whole process, where it would delay heartbeats.
pub(crate) fn lower_thread_priority() {}

/// Turns transparent huge pages off for this process and its children, if the system has them (docs/adr/0014).
pub fn disable_huge_pages() {}

/// The memory that the container or service of this process may use, in bytes. `None` means that there is no
/// limit. The memory of the machine does not count.
pub fn memory_limit() -> Option<u64> {
    None
}

/// Returns `None` on a system that swaps as much as it must, instead of killing a process.
pub fn machine_memory() -> Option<MachineMemory> {
    None
}

/// The resident memory of this process without the pages of files, which the kernel can drop.
pub fn anonymous_bytes() -> Option<u64> {
    None
}

/// The address of a Unix socket. On Linux, a name that begins with `@` is abstract, and has no file.
pub fn socket_address(name: &OsStr) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(name)
}

/// The lowest CPU quota that applies to this process. Returns `None` without a quota.
pub fn cpu_limit() -> Option<CpuLimit> {
    None
}

/// Closes a TCP connection whose data stays unacknowledged for this long, if it is called every few seconds. Here, the
/// system's own limit applies.
pub(crate) fn limit_retransmission(_socket: &socket2::Socket, _timeout: Duration) {}

/// The counters of TCP, if the system publishes them.
pub fn tcp_segments() -> Option<Segments> {
    None
}

/// The resource usage of a process. Like the other queries, it returns `None` if the process has ended or the system
/// does not report it.
pub fn usage(pid: u32) -> Option<Usage> {
    inspect(pid, refresh_kind().with_memory().with_cpu(), |process| Usage {
        resident_bytes: process.memory(),
        virtual_bytes: process.virtual_memory(),
        cpu_time: Duration::from_millis(process.accumulated_cpu_time()),
        started_at: Duration::from_secs(process.start_time()),
    })
}

/// The number of files and sockets that a process has open.
pub fn open_files(pid: u32) -> Option<usize> {
    inspect(pid, refresh_kind(), Process::open_files)?
}

/// The bytes that a process has written to disk since it started.
pub fn written_bytes(pid: u32) -> Option<u64> {
    inspect(pid, refresh_kind().with_disk_usage(), |process| process.disk_usage().total_written_bytes)
}

/// Whether a signal such as SIGSTOP has stopped a process.
pub fn is_stopped(pid: u32) -> Option<bool> {
    inspect(pid, refresh_kind(), |process| process.status() == ProcessStatus::Stop)
}

/// The processes that have this string in their environment, as far as this user may read it.
pub(crate) fn processes_with(mark: &str) -> Vec<u32> {
    let Ok(mut system) = System::new() else { return Vec::new() };
    system.refresh_processes_specifics(
        ProcessesToUpdate::All,
        true,
        refresh_kind().with_environ(UpdateKind::Always),
    );
    let is_marked = |process: &&Process| {
        process.environ().iter().any(|variable| variable.to_string_lossy().contains(mark))
    };
    system.processes().values().filter(is_marked).map(|process| process.pid().as_u32()).collect()
}

/// The TCP ports on which the processes of these groups listen.
pub fn listening_ports(_groups: &[rustix::process::Pid]) -> Option<BTreeSet<u16>> {
    None
}

/// Whether this process ignores SIGHUP, as it does under `nohup`.
pub fn ignores_hangup() -> bool {
    // `sigaction` needs unsafe code. A child inherits ignored signals, so it survives this one only if we would.
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", "kill -s HUP $$"]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    shell.status().is_ok_and(|status| status.success())
}

/// Requests only the fields that every refresh includes. Threads do not count as processes.
fn refresh_kind() -> ProcessRefreshKind {
    ProcessRefreshKind::nothing().without_tasks()
}

fn inspect<T>(pid: u32, refresh_kind: ProcessRefreshKind, read: impl FnOnce(&Process) -> T) -> Option<T> {
    let (mut system, pid) = (System::new().ok()?, Pid::from_u32(pid));
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), true, refresh_kind);
    system.process(pid).map(read)
}
