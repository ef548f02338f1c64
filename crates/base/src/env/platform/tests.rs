//! One suite for both implementations, so that the one for macOS also runs on Linux.

use std::io::{Read, Seek, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

use rustix::process::{Pid, Signal, kill_process};

/// Only a failing test reaches this timeout.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Set when `ignores_hangup_only_under_nohup` runs itself as a child process.
const UNDER_NOHUP: &str = "BELLWETHER_TEST_UNDER_NOHUP";

/// A shell that waits for the end of its input. It is killed when this is dropped, also if it is stopped.
struct IdleShell(Child);

impl IdleShell {
    fn start(mark: &str) -> Self {
        let mut shell = Command::new("sh");
        shell.args(["-c", "echo; read line"]).env("MARK", mark).process_group(0);
        let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a shell");
        child.stdout.as_mut().expect("piped").read_exact(&mut [0]).expect("it runs");
        Self(child)
    }
}

impl Drop for IdleShell {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[track_caller]
fn eventually(condition: impl Fn() -> bool) {
    let until = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < until, "not within {WAIT_TIMEOUT:?}");
    }
}

macro_rules! suite {
    ($name:ident, $platform:path) => {
        mod $name {
            use $platform as platform;

            use super::*;

            #[test]
            fn a_process_has_memory_cpu_time_and_a_start() {
                let own = || platform::usage(std::process::id()).expect("this process runs");
                let before = own();
                assert!((100_000..before.virtual_bytes).contains(&before.resident_bytes), "{before:?}");
                let now = UNIX_EPOCH.elapsed().expect("a later time");
                assert!(now.abs_diff(before.started_at) < Duration::from_secs(24 * 3600), "{before:?}");
                eventually(|| own().cpu_time > before.cpu_time);
            }

            #[test]
            fn another_process_is_seen_until_it_ends() {
                let mark = format!("{}-{}", module_path!(), std::process::id());
                let child = IdleShell::start(&mark);
                let pid = child.0.id();
                assert_eq!(platform::processes_with(&mark), [pid]);
                assert!(platform::open_files(pid).is_some_and(|files| files >= 3));
                assert!(platform::written_bytes(pid).is_some());
                assert_eq!(platform::is_stopped(pid), Some(false));

                kill_process(Pid::from_child(&child.0), Signal::STOP).expect("it runs");
                eventually(|| platform::is_stopped(pid) == Some(true));

                drop(child);
                assert_eq!((platform::usage(pid), platform::processes_with(&mark)), (None, Vec::new()));
            }

            #[test]
            fn ignores_hangup_only_under_nohup() {
                if let Ok(wanted) = std::env::var(UNDER_NOHUP) {
                    return assert_eq!(platform::ignores_hangup().to_string(), wanted);
                }
                let test = std::thread::current().name().expect("the name of the test").to_owned();
                // These tests may run under `nohup` themselves, and then nothing can restore the signal.
                let inherited = crate::env::platform::ignores_hangup();
                for (wrapper, wanted) in [("nohup", true), ("env", inherited)] {
                    let mut again = Command::new(wrapper);
                    again.arg(std::env::current_exe().expect("a path")).args(["--exact", &test]);
                    let output = again.env(UNDER_NOHUP, wanted.to_string()).output().expect("it runs");
                    let told = String::from_utf8_lossy(&output.stdout);
                    assert!(told.contains("1 passed"), "{wrapper}: {told}");
                }
            }

            #[test]
            fn a_nameless_file_keeps_its_data() {
                let (mut file, mut read) = (platform::nameless_file().expect("a file"), String::new());
                file.write_all(b"data").and_then(|()| file.rewind()).expect("written");
                file.read_to_string(&mut read).expect("read");
                assert_eq!(read, "data");
            }
        }
    };
}

suite!(native, crate::env::platform);
suite!(portable, crate::env::platform::portable);

/// The portable numbers are in the same units as the native ones.
#[test]
fn both_implementations_measure_the_same() {
    let child = IdleShell::start("");
    let pid = child.0.id();
    eventually(|| {
        let [native, portable] =
            [super::usage(pid), super::portable::usage(pid)].map(|it| it.expect("it runs"));
        let is_near = native.started_at.abs_diff(portable.started_at) <= Duration::from_secs(2)
            && native.resident_bytes.abs_diff(portable.resident_bytes) <= native.resident_bytes / 2;
        is_near && (native.virtual_bytes, native.cpu_time) == (portable.virtual_bytes, portable.cpu_time)
    });
    assert_eq!(super::open_files(pid), super::portable::open_files(pid));
}
