//! The implementation for Linux. `portable.rs` documents what each function promises.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::{getsockopt_impl, sockopt_impl};
use rustix::fs::{Advice, FallocateFlags, MemfdFlags, fadvise, fallocate, memfd_create};
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Pid, Signal};

use super::{CpuLimit, MachineMemory, Segments, Usage};

/// The kernel reports at least this number if there is no limit of memory.
const UNLIMITED_BYTES: u64 = 1 << 60;
/// The value of `nice` for background work.
const BACKGROUND_NICE: i32 = 10;

/// Returns `None` if the file system does not support direct writes.
pub(crate) fn open_direct(file: &File) -> Option<File> {
    // Not rustix's `OFlags::DSYNC`, which is `O_SYNC`. That also waits for the file's modification time, which costs
    // a second flush on a file system with a journal.
    let flags = libc::O_DIRECT | libc::O_DSYNC;
    OpenOptions::new().write(true).custom_flags(flags).open(link_to(file)).ok()
}

pub(crate) fn current_path(file: &File) -> Option<PathBuf> {
    fs::read_link(link_to(file)).ok()
}

pub fn forget_cached(file: &File, offset: u64, len: u64) {
    // If the file system refuses, the next read comes from the cache, as on other platforms.
    let _ = fadvise(file, offset, len.try_into().ok(), Advice::DontNeed);
}

pub fn punch_hole(file: &File, offset: u64, len: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, len)?)
}

fn link_to(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// A container with a read-only root has no directory for temporary files, but it has memory.
pub(crate) fn nameless_file() -> io::Result<File> {
    tempfile::tempfile().or_else(|_| Ok(memfd_create("bellwether", MemfdFlags::CLOEXEC)?.into()))
}

pub fn socket_address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(name),
    }
}

pub(crate) fn lower_thread_priority() {
    // A system that forbids a lower priority does not need it.
    let _ = rustix::process::nice(BACKGROUND_NICE);
}

pub fn disable_huge_pages() {
    // If a sandbox forbids the call, the process only takes more memory.
    let _ = nix::sys::prctl::set_thp_disable(true);
}

pub fn usage(pid: u32) -> Option<Usage> {
    let stat = read(pid, "stat")?;
    let number = |place: usize| field(&stat, place)?.parse::<u64>().ok();
    let time = |ticks: u64| Duration::from_nanos(1_000_000_000 / clock_ticks_per_second() * ticks);
    let boot_seconds = named(&fs::read_to_string("/proc/stat").ok()?, "btime ")?.parse().ok()?;

    let resident_pages: u64 = read(pid, "statm")?.split(' ').nth(1)?.parse().ok()?;
    Some(Usage {
        resident_bytes: resident_pages * page_size() as u64,
        virtual_bytes: number(23)?,
        cpu_time: time(number(14)? + number(15)?),
        started_at: Duration::from_secs(boot_seconds) + time(number(22)?),
    })
}

/// For this process, the count includes the directory that is read.
pub fn open_files(pid: u32) -> Option<usize> {
    Some(fs::read_dir(directory_of(pid).join("fd")).ok()?.count())
}

pub fn written_bytes(pid: u32) -> Option<u64> {
    named(&read(pid, "io")?, "write_bytes:")?.parse().ok()
}

/// A signal stops each thread when it next returns from the kernel, so all of them are asked.
pub fn is_stopped(pid: u32) -> Option<bool> {
    let mut threads = fs::read_dir(directory_of(pid).join("task")).ok()?.flatten();
    Some(threads.all(|thread| {
        let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        field(&stat, 3).is_none_or(|state| state.starts_with(['T', 't', 'Z', 'X']))
    }))
}

pub(crate) fn processes_with(mark: &str) -> Vec<u32> {
    let marked = |process: fs::DirEntry| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        let variables = fs::read(process.path().join("environ")).ok()?;
        String::from_utf8_lossy(&variables).contains(mark).then_some(pid)
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(marked).collect()
}

pub fn listening_ports(groups: &[Pid]) -> Option<BTreeSet<u16>> {
    const LISTENING: &str = "0A";
    let is_ours = |entry: &fs::DirEntry| group_of(&entry.path()).is_some_and(|group| groups.contains(&group));
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten().filter(is_ours);
    let files = processes.flat_map(|process| fs::read_dir(process.path().join("fd"))).flatten().flatten();
    let files: BTreeSet<_> = files.filter_map(|file| fs::read_link(file.path()).ok()).collect();

    let tables =
        [fs::read_to_string("/proc/net/tcp").ok()?, fs::read_to_string("/proc/net/tcp6").unwrap_or_default()];
    let port_of = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, _, LISTENING, _, _, _, _, _, inode, ..]
            if files.contains(Path::new(&format!("socket:[{inode}]"))) =>
        {
            u16::from_str_radix(local.rsplit(':').next()?, 16).ok()
        }
        _ => None,
    };
    Some(tables.iter().flat_map(|table| table.lines()).filter_map(port_of).collect())
}

/// The group of the process with this directory in /proc. Kernel threads have none, which `getpgid` cannot express.
fn group_of(process: &Path) -> Option<Pid> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    Pid::from_raw(field(&stat, 5)?.parse().ok().filter(|group| *group > 0)?)
}

pub fn ignores_hangup() -> bool {
    let status = read(std::process::id(), "status").unwrap_or_default();
    let mask = named(&status, "SigIgn:").and_then(|mask| u64::from_str_radix(mask, 16).ok());
    mask.is_some_and(|mask| mask >> (Signal::HUP.as_raw() - 1) & 1 == 1)
}

/// `/proc` may belong to another PID namespace, in which this process has another id.
fn directory_of(pid: u32) -> PathBuf {
    if pid == std::process::id() { "/proc/self".into() } else { format!("/proc/{pid}").into() }
}

fn read(pid: u32, file: &str) -> Option<String> {
    fs::read_to_string(directory_of(pid).join(file)).ok()
}

/// A field of `stat`, which proc(5) numbers from 1. The second is the program's name in parentheses, which may
/// contain spaces, so the later ones are counted from its end.
fn field(stat: &str, number: usize) -> Option<&str> {
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(number - 3)
}

/// The rest of the line that begins with this name.
fn named<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// The size in a line such as `MemTotal: 1024 kB`.
fn named_bytes(text: &str, name: &str) -> Option<u64> {
    named(text, name)?.strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

pub fn anonymous_bytes() -> Option<u64> {
    named_bytes(&read(std::process::id(), "status")?, "RssAnon:")
}

pub fn machine_memory() -> Option<MachineMemory> {
    let info = fs::read_to_string("/proc/meminfo").ok()?;
    Some(MachineMemory {
        total_bytes: named_bytes(&info, "MemTotal:")?,
        available_bytes: named_bytes(&info, "MemAvailable:")?,
    })
}

pub fn memory_limit() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    memory_limit_of(&groups, |file| fs::read_to_string(file).ok())
}

fn memory_limit_of(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit = |group: PathBuf| {
        let text = read(&group.join("memory.max")).or_else(|| read(&group.join("memory.limit_in_bytes")))?;
        // The file has the word `max` if the group has no limit.
        text.trim().parse().ok()
    };
    directories_of(groups, "memory").filter_map(limit).min().filter(|limit| *limit < UNLIMITED_BYTES)
}

pub fn cpu_limit() -> Option<CpuLimit> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    cpu_limit_of(&groups, |file| fs::read_to_string(file).ok())
}

fn cpu_limit_of(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<CpuLimit> {
    let limit = |group: PathBuf| {
        let read = |file: &str| read(&group.join(file));
        let version_1 = || Some(read("cpu.cfs_quota_us")? + " " + &read("cpu.cfs_period_us")?);
        let text = read("cpu.max").or_else(version_1)?;

        // A group without a limit has the quota `max` or -1.
        let mut numbers = text.split_ascii_whitespace().map(|word| word.parse::<u64>().ok());
        let (quota_us, period_us) = (numbers.next()??, numbers.next()??);
        let periods: u64 = named(&read("cpu.stat")?, "nr_throttled ")?.parse().ok()?;
        let throttled = Duration::from_micros(periods.saturating_mul(period_us));
        Some(CpuLimit { cores: quota_us as f64 / period_us as f64, throttled })
    };
    directories_of(groups, "cpu").filter_map(limit).min_by(|a, b| a.cores.total_cmp(&b.cores))
}

/// The directories whose limits for this controller apply to a process.
///
/// `groups` names its control groups, one per line: `0::/path` in version 2, and `4:memory:/path` in version 1.
/// The limits of all groups above them count, too. A container sees its own group as the topmost one, even if
/// `groups` has the path outside the container.
fn directories_of<'a>(groups: &'a str, controller: &'a str) -> impl Iterator<Item = PathBuf> + 'a {
    let of_line = move |line: &'a str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let root = match controllers {
            "" => PathBuf::from("/sys/fs/cgroup"),
            _ if controllers.split(',').any(|name| name == controller) => {
                Path::new("/sys/fs/cgroup").join(controller)
            }
            _ => return None,
        };
        Some(Path::new(group.trim_start_matches('/')).ancestors().map(move |group| root.join(group)))
    };
    groups.lines().filter_map(of_line).flatten()
}

sockopt_impl!(
    /// The first bytes of `struct tcp_info`. Emulators return no more.
    TcpInfo,
    GetOnly,
    libc::IPPROTO_TCP,
    libc::TCP_INFO,
    [u8; 4]
);

/// `TCP_USER_TIMEOUT` also counts the time for which a slow reader keeps its window closed. So it is set only while
/// the same data is being retransmitted, which a closed window does not cause.
pub(crate) fn limit_retransmission(socket: &socket2::Socket, timeout: Duration) {
    // A reader whose window is closing may drop a segment or two.
    const SUSPICIOUS_RETRANSMITS: u8 = 3;

    // Some sandboxes lack these options, which is no reason to end a connection.
    if let Ok([_state, _congestion, retransmits, _probes]) = nix::sys::socket::getsockopt(socket, TcpInfo) {
        let _ = socket.set_tcp_user_timeout((retransmits >= SUSPICIOUS_RETRANSMITS).then_some(timeout));
    }
}

pub fn tcp_segments() -> Option<Segments> {
    let text = fs::read_to_string("/proc/self/net/snmp").ok()?;
    // One line has the names, and the next one the values.
    let mut lines = text.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_ascii_whitespace);
    let columns = lines.next()?.zip(lines.next()?);
    let count = |wanted: &str| columns.clone().find(|(name, _)| *name == wanted)?.1.parse().ok();
    Some(Segments { sent: count("OutSegs")?, retransmitted: count("RetransSegs")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_writes_sync_their_data_but_not_the_times_of_the_file() {
        // The temporary directory may be in memory, where older kernels have no direct writes.
        let program = std::env::current_exe().expect("a path");
        let files = [tempfile::tempfile(), tempfile::tempfile_in(program.parent().expect("a directory"))];
        let direct = files.iter().flatten().find_map(open_direct).expect("a disk with direct writes");

        let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", direct.as_raw_fd())).expect("readable");
        let flags = i32::from_str_radix(named(&info, "flags:").expect("flags"), 8).expect("octal");

        // The kernel's own numbers, because a library's may be wrong. `O_SYNC` consists of both bits.
        let (data, all_metadata) = (0o10000, 0o4000000);
        assert_eq!(flags & (data | all_metadata | libc::O_DIRECT), data | libc::O_DIRECT, "{info}");
    }

    #[test]
    fn the_lowest_limit_of_a_process_and_its_groups_counts() {
        let unlimited = "9223372036854771712";
        for (groups, files, limit) in [
            ("0::/", &[("/sys/fs/cgroup/memory.max", "67108864\n")][..], Some(67_108_864)),
            ("0::/", &[("/sys/fs/cgroup/memory.max", "max\n")][..], None),
            ("0::/", &[("/elsewhere", "100")][..], None),
            (
                "0::/a.slice/b.service",
                &[
                    ("/sys/fs/cgroup/a.slice/b.service/memory.max", "300"),
                    ("/sys/fs/cgroup/a.slice/memory.max", "200"),
                ][..],
                Some(200),
            ),
            (
                "5:cpu,cpuacct:/x\n4:memory:/docker/1f\n0::/docker/1f",
                &[("/sys/fs/cgroup/memory/memory.limit_in_bytes", "100")][..],
                Some(100),
            ),
            ("4:memory:/", &[("/sys/fs/cgroup/memory/memory.limit_in_bytes", unlimited)][..], None),
        ] {
            let read = |path: &Path| {
                let file = files.iter().find(|(name, _)| Path::new(name) == path);
                file.map(|(_, text)| (*text).to_owned())
            };
            assert_eq!(memory_limit_of(groups, read), limit, "{groups} {files:?}");
        }
    }

    #[test]
    fn the_lowest_cpu_quota_counts_in_both_versions() {
        let stat = "nr_periods 90\nnr_throttled 30\n";
        let version_2 = [
            ("/sys/fs/cgroup/a/b/cpu.max", "max 100000\n"),
            ("/sys/fs/cgroup/a/cpu.max", "2000 100000\n"),
            ("/sys/fs/cgroup/a/cpu.stat", stat),
        ];
        let version_1 = [
            ("/sys/fs/cgroup/cpu/a/cpu.cfs_quota_us", "2000\n"),
            ("/sys/fs/cgroup/cpu/a/cpu.cfs_period_us", "100000\n"),
            ("/sys/fs/cgroup/cpu/a/cpu.stat", stat),
        ];
        for (groups, files) in [("0::/a/b", version_2), ("3:cpuset:/x\n5:cpu,cpuacct:/a", version_1)] {
            let read =
                |path: &Path| Some(files.iter().find(|(name, _)| Path::new(name) == path)?.1.to_owned());
            let limit = CpuLimit { cores: 0.02, throttled: Duration::from_secs(3) };
            assert_eq!(cpu_limit_of(groups, read), Some(limit), "{groups}");
            assert_eq!(cpu_limit_of("0::/", read), None);
        }
    }

    #[test]
    fn fields_are_found_behind_any_name() {
        let stat = "42 (a ) b) S 1 42 42 0 -1 4194304 100 0 0 0 250 50 0 0 20 0 4 0 9 1 2";
        assert_eq!([3, 14, 15].map(|number| field(stat, number)), ["S", "250", "50"].map(Some));
        assert_eq!(field("42 (x) S 1", 14), None);
    }

    #[test]
    fn values_are_found_by_the_whole_name() {
        let io = "cancelled_write_bytes: 7\nwrite_bytes: 4096\n";
        assert_eq!(named(io, "write_bytes:"), Some("4096"));
        assert_eq!(named("Name:\tx\n", "VmRSS:"), None);
    }
}
