//! The memory, processor time and files that this process uses, and the memory that it may use.

use std::fs;
use std::path::Path;

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

/// The kernel reports at least this number if there is no limit of memory.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// The fields have the names that Prometheus uses.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ProcessUsage {
    pub resident_memory_bytes: u64,
    pub virtual_memory_bytes: u64,
    pub cpu_seconds: f64,
    pub open_files: u64,
    /// `None` if there is no limit.
    pub max_open_files: Option<u64>,
    /// Seconds since the Unix epoch.
    pub started_at: f64,
}

/// Reads the usage of this process. Returns `None` if `/proc` cannot be read.
pub fn usage() -> Option<ProcessUsage> {
    // proc(5) numbers the fields from 1. The second is the program's name in parentheses, which may have
    // spaces.
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    let seconds = |ticks: u64| ticks as f64 / clock_ticks_per_second() as f64;
    let system = fs::read_to_string("/proc/stat").ok()?;
    let boot: f64 = system.lines().find_map(|line| line.strip_prefix("btime "))?.parse().ok()?;
    Some(ProcessUsage {
        resident_memory_bytes: field(24)? * page_size() as u64,
        virtual_memory_bytes: field(23)?,
        cpu_seconds: seconds(field(14)? + field(15)?),
        // The count includes the directory that this line reads.
        open_files: fs::read_dir("/proc/self/fd").ok()?.count() as u64,
        max_open_files: getrlimit(Resource::Nofile).current,
        started_at: boot + seconds(field(22)?),
    })
}

/// The memory that the container or service of this process may use, in bytes. `None` means that there is no
/// limit. The memory of the machine does not count.
pub fn memory_limit() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    memory_limit_of(&groups, |file| fs::read_to_string(file).ok())
}

/// `groups` names the control groups of a process, one per line: `0::/path` in version 2, and
/// `4:memory:/path` in version 1. The limits of all groups above them count, too. A container sees its own
/// group as the topmost one, even if `groups` has the path outside the container.
fn memory_limit_of(groups: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        // The file has the word `max` if the group has no limit.
        groups.filter_map(|group| read(&Path::new(root).join(group).join(file))?.trim().parse().ok()).min()
    });
    limits.min().filter(|limit| *limit < UNLIMITED_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn this_process_has_memory_files_and_a_start() {
        let usage = usage().expect("/proc is there");
        assert!(usage.resident_memory_bytes > 100_000 && usage.open_files >= 3, "{usage:?}");
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("later");
        assert!((now.as_secs_f64() - usage.started_at).abs() < 24.0 * 3600.0, "{usage:?}");
    }
}
