# Frequent commands. Each line also works without `just`.

# The README's test command.
test:
    cargo test --workspace

# Writes anew what tests compare with: elections, permissions and the generated reference; read the diff.
bless:
    TEST_BLESS=1 cargo test --workspace --lib -- elections_match_their_traces every_route_and_call_checks_permissions
    TEST_BLESS=1 cargo test --workspace --test it the_generated_reference_is_current

# The tests for every change, or only the given steps.
ci *steps:
    .ci/run {{steps}}

# All others: containers, an upgrade, all client libraries, the whole page.
ci-full *steps:
    .ci/full {{steps}}

# Writes the lock file of the Python tests anew. Needs uv.
lock:
    uv pip compile --universal --python-version 3.11 --no-annotate --custom-compile-command 'just lock' tests/pyproject.toml --output-file tests/requirements.txt

# Generates the code of the protobuf messages again.
proto:
    cargo run --locked --manifest-path proto/generator/Cargo.toml --example generate

# Random histories of whole clusters in simulated time.
sim histories="20":
    just sim-run --quiet --histories {{histories}}

# All tests of the simulation, optimised.
sim-test:
    cargo test --release --config .cargo/simulation.toml -p bellwether-sim

# One history, or another scenario of `just sim-run --help`.
sim-run *arguments:
    cargo run --release --config .cargo/simulation.toml -p bellwether-sim --example sim -- {{arguments}}

# Every planted bug must be noticed within this number of seeds.
sim-bugs seeds="20":
    just sim-run --histories {{seeds}} bugs

# One kind of fault on real processes with clients, with new seeds for this time. tests/it/cluster/campaigns.rs has all faults.
campaign fault="when_nodes_are_killed" seconds="1800":
    TEST_SEED=${TEST_SEED:-$(date +%s)} TEST_CAMPAIGN_SECONDS={{seconds}} cargo test --release --test it {{fault}} -- --ignored --nocapture

# The median pause of writes when the node with the highest id returns under highest-id.
takeovers rounds="15":
    TEST_TAKEOVERS={{rounds}} cargo test --release --test it takes_over_without -- --nocapture

# Guided random input for one parser. Without a target, it lists them.
fuzz target="--list" seconds="300":
    TEST_FUZZ_SECONDS={{seconds}} tools/fuzz {{target}}

# Plants wrong lines in your diff, and reports those that no test notices. Needs `cargo install cargo-mutants`.
mutants base="origin/main":
    mkdir -p target
    git diff --merge-base {{base}} > target/mutants.diff
    rm -rf target/mutants.out
    @# These codes mean that a mutant has survived or hung, which the report judges.
    cargo mutants --workspace --in-diff target/mutants.diff || case $? in 2 | 3) ;; *) exit 1 ;; esac
    @# A diff without mutants leaves no results.
    [ ! -d target/mutants.out ] || python3 tools/mutants/report.py target/mutants.out

# The steps of the course chapter, and failures, in containers.
containers:
    tests/deployment/containers/run

# Sends random sequences of requests to Bellwether and to a real etcd, and compares every reply.
etcd-diff N="2000":
    tests/etcd/run prepare
    target/debug/examples/bellwether-parity diff --sequences {{N}}

# A short comparison, tours with etcdctl, and client libraries while a leader is killed.
etcd:
    tests/etcd/run

# Starts a local cluster. Ctrl-C stops it.
up *flags:
    cargo run --release -- up {{flags}}

# docs/reference/configuration.md as the code has it, and the API documentation.
docs:
    cargo run -- docs configuration > target/configuration.md
    mv target/configuration.md docs/reference/configuration.md
    cargo doc --workspace --no-deps --document-private-items

# Ten times more writers than a cluster serves, for a minute.
overload seconds="60":
    TEST_OVERLOAD_SECONDS={{seconds}} .ci/full overload

# Ten minutes of 64 writers on a healthy cluster, which must not elect another leader.
soak seconds="600":
    TEST_SOAK_SECONDS={{seconds}} .ci/full soak

# Compares Bellwether with etcd and ZooKeeper on this machine, which must be idle. Writes bench/results/ordinary.md.
bench *options:
    bench/compare {{options}}

# Counts the instructions of the hot parts, and checks the ratios between them.
instructions:
    bench/instructions

# Compares them under the load of Kubernetes, and while idle. Writes bench/results/kubernetes.md.
bench-kubernetes:
    bench/compare --kubernetes

# Compares them with requests for very many keys. Writes bench/results/heavy.md.
bench-heavy:
    bench/compare --heavy
