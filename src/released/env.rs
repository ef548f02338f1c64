//! The seams to the outside world. Deprecated: use `bellwether_base::env`.
#![expect(deprecated, reason = "former names were released, too")]

pub use bellwether_base::env::{
    Clock, Disk, File, FileLock, Jwt, Net, Secret, Security, Threads, Timer, Tls, Worker, Workers, World,
    etcd_around,
};

pub mod blocks {
    pub use bellwether_base::env::blocks::{BLOCK_BYTES, Blocks, are_blocks};
}

pub mod clock {
    pub use bellwether_base::env::clock::{Clock, SystemClock, http_date};
}

pub mod disk {
    pub use bellwether_base::env::disk::{
        Disk, File, RealDisk, directory_of, displaced, sync_all, sync_data, sync_directory_of,
    };
}

pub mod dns {
    pub use bellwether_base::env::dns::ResolvingNet;
}

pub mod failing_disk {
    pub use bellwether_base::env::failing_disk::{Armed, DiskFaults, FailingDisk, Fault};
}

pub mod fenced_disk {
    pub use bellwether_base::env::fenced_disk::{CLOSED, FencedDisk};
}

pub mod from_files {
    pub use bellwether_base::env::from_files::{FromFiles, cannot_use};
}

pub mod guard {
    pub use bellwether_base::env::guard::Guard;
}

pub mod jumping_clock {
    pub use bellwether_base::env::jumping_clock::JumpingClock;
}

pub mod jwt {
    pub use bellwether_base::env::jwt::{Claims, Jwt, JwtConfig, Keys};
}

pub mod lines {
    pub use bellwether_base::env::lines::LineFile;
}

pub mod log_queue {
    pub use bellwether_base::env::log_queue::{
        FLUSH_TIMEOUT, LAST_LINES, LogQueue, dropped_lines, finish, start,
    };
}

pub mod net {
    pub use bellwether_base::env::net::{
        Audience, BoxFuture, BoxStream, KnownToken, Listener, MEMBER_PREFACE, Net, RealNet, Remote, Stream,
        bind_file,
    };
}

pub mod open_files {
    pub use bellwether_base::env::open_files::raise_limit;
}

pub mod overlay {
    pub use bellwether_base::env::overlay::OverlayDisk;
}

pub mod panics {
    pub use bellwether_base::env::panics::{abort_unless_parsing, catch_in_parser, parse};
}

pub mod planted {
    pub use bellwether_base::env::planted::{Bug, is_planted};
}

pub mod platform {
    pub use bellwether_base::env::platform::{
        CpuLimit, Segments, Usage, cpu_limit, current_path, forget_cached, ignores_hangup, is_stopped,
        lower_thread_priority, memory_limit, nameless_file, open_direct, open_files, processes_with,
        socket_address, tcp_segments, usage, written_bytes,
    };

    pub mod portable {
        pub use bellwether_base::env::platform::portable::{
            cpu_limit, current_path, forget_cached, ignores_hangup, is_stopped, lower_thread_priority,
            memory_limit, nameless_file, open_direct, open_files, processes_with, socket_address,
            tcp_segments, usage, written_bytes,
        };
    }
}

pub mod process {
    pub use bellwether_base::env::process::{
        CpuLimit, ProcessUsage, Segments, cpu_limit, memory_limit, resident_bytes, tcp_segments, usage,
    };
}

pub mod random {
    pub use bellwether_base::env::random::{NodeRng, bytes, rng, seed};
}

pub mod scratch {
    pub use bellwether_base::env::scratch::Scratch;
}

pub mod secret {
    pub use bellwether_base::env::secret::{NO_SECRET, OTHER_SECRET, Secret};
}

pub mod security {
    pub use bellwether_base::env::security::{SecureNet, Security};
}

pub mod supervisor {
    pub use bellwether_base::env::supervisor::{
        Done, NodeAction, NodeProcess, ProcessState, Reply, Request, ask, listen,
    };
}

pub mod threads {
    pub use bellwether_base::env::threads::{
        AnswerSender, Answers, Threads, answer_channel, block_for, compute_for, run_on,
    };
}

pub mod timer {
    pub use bellwether_base::env::timer::Timer;
}

pub mod tls {
    pub use bellwether_base::env::tls::{
        Binding, Certificate, Certificates, ConnectFault, FIRST_BYTE, Renewal, Tls, TlsConfig, TlsPeer,
        TlsVersion, Validity, is_still_valid,
    };

    pub mod issue {
        pub use bellwether_base::env::tls::issue::{Authority, Issued, self_signed};
    }
}

pub mod workers {
    pub use bellwether_base::env::workers::{Steps, Worker, Workers};
}
