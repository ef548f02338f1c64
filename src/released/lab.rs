//! The lessons and the grader. Deprecated: use `bellwether_lab`.

pub use bellwether_lab::{Lab, Laboratory};

pub mod cluster {
    pub use bellwether_lab::cluster::{BLOCK, Cluster, reserve_block};
}

pub mod explain {
    pub use bellwether_lab::explain::Event;
}

pub mod grade {
    pub use bellwether_lab::grade::{
        Audience, Finding, Level, Options, Outcome, Report, STAGES, Stage, StageReport, grade,
    };
}

pub mod grader {
    pub use bellwether_lab::grader::{
        Api, Audience, Finding, Level, Options, Outcome, Part, Program, ProgressListener, Report, STAGES,
        Stage, StageReport, grade,
    };

    pub mod live {
        pub use bellwether_lab::grader::live::{Files, NODES, run};
    }
}

pub mod lessons {
    pub use bellwether_lab::lessons::{
        Act, Expect, Lesson, LessonStep, OtherCluster, Question, Request, names,
    };
}

pub mod player {
    pub use bellwether_lab::player::{Explained, Played, Player};
}

pub mod record {
    pub use bellwether_lab::record::Recording;
}

pub mod workload {
    pub use bellwether_lab::workload::{Findings, Operation, Violation, Workload};
}
