//! Nodes that take over the data of a stopped etcd.
//!
//! `takeover/` has the data of real etcds, each with questions about it, and the replies of that etcd.
//! `takeover/make` creates both, and `takeover/make-pasts` those of clusters with a past.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use crate::backups::restores::state_of;
use crate::released::data::{Question, wrong_replies};
use crate::security::users::{base64, call};
use crate::storage::directory_validation::{SOME_PAIRS, choose, refusal};
use crate::support::{
    self, Cluster, Files, Request, WAIT_TIMEOUT, as_user, bellwether, eventually, free_ports, output_text,
};

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/etcd/takeover").join(file)
}

/// Unpacks the data directories of etcd's members. Each node has its own data in one of them.
fn unpack(name: &str, cluster: &Cluster) {
    support::unpack(&path(&format!("{name}.tar.gz")), cluster);
}

fn settings(cluster: &Cluster, i: usize) -> Vec<(String, String)> {
    let mut settings = cluster.env_of(i);
    settings.retain(|(name, _)| name != "DATA_DIR");
    let own = cluster.data_dir(i).join("bellwether").display().to_string();
    settings.push(("DATA_DIR".to_owned(), own));
    settings
}

async fn start(cluster: &Cluster, i: usize) {
    cluster.start_with(i, &settings(cluster, i)).await;
}

/// Waits until the nodes have the data and give the same replies as etcd.
async fn answers_like_etcd(cluster: &Cluster, name: &str) {
    answers_like(cluster, &path(&format!("{name}.expected.json"))).await;
}

async fn answers_like(cluster: &Cluster, questions: &Path) {
    let questions = std::fs::read(questions).expect("questions");
    let questions: Vec<Question> = serde_json::from_slice(&questions).expect("questions");
    eventually(WAIT_TIMEOUT, || async {
        let wrong = wrong_replies(cluster, &questions).await;
        if wrong.is_empty() { Ok(()) } else { Err(wrong) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_each_version_is_complete_and_stays_as_it_was() {
    for name in ["etcd-3.4", "etcd-3.5", "etcd-3.7"] {
        let cluster = Cluster::new(1, &[]);
        unpack(name, &cluster);
        let (dir, member) = (cluster.data_dir(0), cluster.data_dir(0).join("member"));
        let before = state_of(&member);
        let described =
            Command::new(env!("CARGO_BIN_EXE_bellwether")).args(["snapshot", "status"]).arg(&dir).output();
        let described = described.expect("it runs");
        let printed = String::from_utf8_lossy(&described.stdout).into_owned();
        assert!(described.status.success(), "{described:?}");
        assert!(
            printed.contains(&format!("etcd {}", &name[5..])) && printed.contains("later changes"),
            "{printed}"
        );
        let json = bellwether(&["snapshot", "status", "--json", &dir.display().to_string()]).stdout;
        let json: serde_json::Value = serde_json::from_slice(&json).expect("only JSON");
        assert!(
            printed.contains(&format!("{} keys at revision {}", json["keys"], json["revision"])),
            "{json}"
        );
        start(&cluster, 0).await;
        answers_like_etcd(&cluster, name).await;
        cluster.kill9(0);
        start(&cluster, 0).await;
        answers_like_etcd(&cluster, name).await;
        assert_eq!(state_of(&member), before, "{name}");
        assert!(!cluster.has_logged(0, "warn: cannot"), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_that_has_run_since_is_noticed() {
    let cluster = Cluster::new(1, &[]);
    unpack("etcd-3.7", &cluster);
    start(&cluster, 0).await;
    cluster.wait_leader().await;
    cluster.kill9(0);
    // The log of another etcd has more entries.
    std::fs::remove_dir_all(cluster.data_dir(0).join("member")).expect("removed");
    unpack("etcd-3.4", &cluster);
    cluster.spawn_with(0, &settings(&cluster, 0));
    assert_eq!(cluster.wait_exit(0).await, Some(1));
    assert!(cluster.has_logged(0, "etcd has run in"));
    std::fs::remove_dir_all(cluster.data_dir(0).join("member")).expect("removed");
    start(&cluster, 0).await;
    answers_like_etcd(&cluster, "etcd-3.7").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_etcd_that_appears_later_is_named_with_the_flags_of_etcd() {
    let cluster = Cluster::new(1, &[]);
    start(&cluster, 0).await;
    cluster.wait_leader().await;
    cluster.kill9(0);
    unpack("etcd-3.7", &cluster);

    let dir = cluster.data_dir(0).display().to_string();
    for (name, advice) in
        [("node-1", format!("move {dir}/bellwether aside")), ("other", "set --name=node-1".to_owned())]
    {
        let output = output_text(&bellwether(&["etcd", "--dry-run", "--name", name, "--data-dir", &dir]));
        assert!(output.contains(&advice) && !output.contains("DATA_DIR"), "{output}");
    }
    start(&cluster, 0).await;
    cluster.wait_logged(0, "ignores that of etcd").await;
}

/// Gives the members other peer URLs, with ports of the same length. etcd's database has no checksum of them.
fn move_members(cluster: &Cluster, ports: &[u16]) {
    for i in 0..cluster.len() {
        let table = cluster.data_dir(i).join("member/snap/db");
        let mut bytes = std::fs::read(&table).expect("a table");
        for (member, port) in ports.iter().enumerate() {
            let name = format!("\"],\"name\":\"{}\"", cluster.name(member));
            // Most pages are empty, and a comparison of whole pages is fast.
            let used = bytes.chunks_mut(4096).filter(|page| **page != [0; 4096]);
            let moved: usize = used.map(|page| set_port(page, name.as_bytes(), *port)).sum();
            assert!(moved > 0, "{} is in no table", cluster.name(member));
        }
        std::fs::write(&table, bytes).expect("written");
    }
}

/// Replaces the port before each `name`, and returns how many there were.
fn set_port(page: &mut [u8], name: &[u8], port: u16) -> usize {
    let ends = page.windows(name.len()).enumerate().filter(|(_, window)| *window == name);
    let ends: Vec<usize> = ends.map(|(end, _)| end).collect();
    let port = port.to_string();
    ends.iter().for_each(|end| page[end - port.len()..*end].copy_from_slice(port.as_bytes()));
    ends.len()
}

/// Members 1 and 2 have all writes, and member 3 was down for the last ones.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a late member: .ci/run slow"]
async fn the_newest_data_of_a_majority_wins_and_a_late_member_joins() {
    let cluster = Cluster::new(3, &[]);
    unpack("three-members", &cluster);
    // Nothing answers where the second member was. Its node runs at another port.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let old_port = silent.local_addr().expect("bound").port();
    move_members(&cluster, &[cluster.port(0), old_port, cluster.port(2)]);
    start(&cluster, 2).await;
    cluster.wait_text(2, "/readyz", "a majority of etcd's members").await;
    start(&cluster, 0).await;
    // The node logs this when a majority has agreed.
    cluster.wait_logged(0, "Starting again").await;
    // The bootstrapping node may be killed at any point, also while it converts its data.
    cluster.kill9(0);
    start(&cluster, 0).await;
    cluster.wait_leader_among(&[0, 2]).await;
    start(&cluster, 1).await;
    answers_like_etcd(&cluster, "three-members").await;
    let leader = cluster.wait_leader().await;
    // The password of root is root.
    cluster.ask(leader, as_user(Request::put("/key/new", "1"), "root")).await.expect(200);
    cluster.ask(leader, as_user(Request::post("/v3/auth/disable", "{}"), "root")).await.expect(200);
    cluster.wait_equal_hashes().await;
}

/// Unpacks the directories of `make-pasts` for a version of etcd.
fn pasts(version: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    support::unpack_into(&path(&format!("pasts-{version}.tar.gz")), dir.path());
    dir
}

async fn pasts_are_taken_over(version: &str) {
    let pasts = pasts(version);
    for (past, members) in [("restored", 3), ("replaced", 3), ("behind", 3), ("forced", 1)] {
        let (cluster, from) = (Cluster::new(members, &[]), pasts.path().join(past));
        (0..members).for_each(|i| Files::read(&from.join(cluster.name(i))).write(&cluster.data_dir(i)));
        let described =
            output_text(&bellwether(&["snapshot", "status", &cluster.data_dir(0).display().to_string()]));
        assert!(described.contains(&format!("of {members} voters")), "{version} {past}: {described}");

        // The member that lacks the last writes is the first to start, and must not go on alone.
        start(&cluster, 0).await;
        assert_eq!(cluster.has_logged(0, "Took over"), members == 1, "{version} {past}");
        for i in 1..members {
            start(&cluster, i).await;
        }
        answers_like(&cluster, &from.join("expected.json")).await;

        let has_v2_keys = past == "replaced" && version != "3.7";
        let warning = r#"keys of its v2 API, such as "/old""#;
        assert_eq!(
            (described.contains(warning), cluster.has_logged(0, warning)),
            (has_v2_keys, has_v2_keys),
            "{past}"
        );
        assert!((0..members).all(|i| !cluster.has_logged(i, "cannot prepare")), "{version} {past}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "one cluster for each history: .ci/run slow"]
async fn clusters_of_etcd_3_4_with_a_past_lose_no_write() {
    pasts_are_taken_over("3.4").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "one cluster for each history: .ci/run slow"]
async fn clusters_of_etcd_3_5_with_a_past_lose_no_write() {
    pasts_are_taken_over("3.5").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_of_etcd_3_7_with_a_past_lose_no_write() {
    pasts_are_taken_over("3.7").await;
}

async fn matrix(version: &str, pairs: usize) {
    let (pasts, cluster) = (pasts(version), Cluster::new(1, &[("LOG_SEGMENT_BYTES", "65536")]));
    let older = Files::read(&pasts.path().join("older/node-1"));
    for end in ["stopped", "killed"] {
        let files = Files::read(&pasts.path().join(end).join("node-1"));
        let (mut served, mut refused) = (0, 0);
        for faults in choose(files.faults(&older, "member/wal/"), pairs) {
            let (case, left) = (format!("{version} {end}, {faults:?}"), files.after(&faults, &older));
            match refusal(&cluster, &settings(&cluster, 0), &left, &case).await {
                Some(why) => {
                    assert!(why.contains("member/snap") || why.contains("member/wal"), "{case}: {why}");
                    refused += 1;
                }
                None => {
                    println!("{case}");
                    answers_like(&cluster, &pasts.path().join(end).join("expected.json")).await;
                    cluster.kill9(0);
                    let now = Files::read(&cluster.data_dir(0));
                    assert!(left.changes(&now).iter().all(|path| path.starts_with("bellwether/")), "{case}");
                    served += 1;
                }
            }
        }
        assert!(served > 0 && refused > 5, "{version} {end}: {served} served, {refused} refused");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "one start for each missing file: .ci/run slow"]
async fn an_incomplete_directory_of_etcd_gives_all_data_or_is_refused() {
    for version in ["3.4", "3.5", "3.7"] {
        matrix(version, SOME_PAIRS / 4).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn with_any_two_file_faults_a_directory_of_etcd_gives_all_data_or_is_refused() {
    for version in ["3.4", "3.5", "3.7"] {
        matrix(version, usize::MAX).await;
    }
}

/// `--dry-run` and `--version` beside flags, variables and a file, on a directory that a start would take over.
#[tokio::test]
async fn a_dry_run_and_the_version_take_nothing_over() {
    let pasts = pasts("3.7");
    let (dir, file, ports) =
        (pasts.path().join("forced/node-1"), pasts.path().join("etcd.yaml"), free_ports(2));
    let (client, peer) = (format!("http://127.0.0.1:{}", ports[0]), format!("http://127.0.0.1:{}", ports[1]));
    let settings = [
        ("data-dir", dir.display().to_string()),
        ("listen-client-urls", client.clone()),
        ("advertise-client-urls", client),
        ("listen-peer-urls", peer),
    ];
    let yaml: String = settings.iter().map(|(name, value)| format!("{name}: {value}\n")).collect();
    std::fs::write(&file, yaml + "dry-run: false\n").expect("written");
    let variable = |name: &str| format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
    let of_file = [("config-file", file.display().to_string())];

    let before = state_of(pasts.path());
    for (given, as_flags) in [(&settings[..], true), (&settings, false), (&of_file, true), (&of_file, false)]
    {
        for (flags, variables, code, says) in [
            (&["--dry-run"][..], None, 0, "takes this over"),
            (&[], Some(("ETCD_DRY_RUN", "1")), 0, "takes this over"),
            (&["--version"], None, 0, "etcd Version"),
            (&["--dry-run="], None, 2, "neither true nor false"),
            (&["--no-such-flag", "--dry-run"], None, 2, "no such flag"),
        ] {
            let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_bellwether"));
            command.arg("etcd").kill_on_drop(true);
            match as_flags {
                true => command.args(given.iter().map(|(name, value)| format!("--{name}={value}"))),
                false => command.envs(given.iter().map(|(name, value)| (variable(name), value))),
            };
            let output =
                tokio::time::timeout(WAIT_TIMEOUT, command.args(flags).envs(variables).output()).await;
            let output = output.expect("it ends").expect("it runs");
            assert!(
                output.status.code() == Some(code) && output_text(&output).contains(says),
                "{command:?}: {output:?}"
            );
            assert_eq!(state_of(pasts.path()), before, "{command:?}");
        }
    }
}

/// The backup is what a2804260 made of the same data.
#[tokio::test(flavor = "multi_thread")]
async fn a_grant_narrows_a_permission_that_came_from_etcd() {
    let cluster = Cluster::new(1, &[]);
    unpack("unsorted-role", &cluster);
    start(&cluster, 0).await;
    answers_like_etcd(&cluster, "unsorted-role").await;
    // etcd's own log has narrowed the fourth one.
    expect_read_only_after(&cluster, &["y", "c", "b"]).await;

    let cluster = Cluster::new(1, &[]);
    let backup = path("unsorted-role.a2804260.db.zst").display().to_string();
    support::run_ok(&[
        "snapshot",
        "restore",
        &backup,
        &format!("--data-dir={}", cluster.data_dir(0).display()),
    ]);
    cluster.start_alone(0).await;
    expect_read_only_after(&cluster, &["z", "y", "c", "b"]).await;
}

async fn expect_read_only_after(cluster: &Cluster, narrowed_ends: &[&str]) {
    for end in narrowed_ends {
        let permission = json!({"permType": "READ", "key": base64("a"), "range_end": base64(end)});
        call(cluster, 0, "root", "auth/role/grant", json!({"name": "editor", "perm": permission}))
            .await
            .expect(200);
    }

    let role = call(cluster, 0, "root", "auth/role/get", json!({"role": "editor"})).await.expect(200);
    assert!(!role.text().contains("WRITE"), "{}", role.text());
    assert_eq!(role.json()["perm"].as_array().map(Vec::len), Some(4));
}
