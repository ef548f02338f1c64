//! Backups and data directories of a cluster that has users, and therefore password hashes.

use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Output, Stdio};

use crate::security::users::enable_auth;
use crate::support::{Cluster, Files, Request, as_user, basic_login, child, copy_dir, output_text};

const OPEN_IN_ETCD: &str = "etcd restores this backup with authentication off";

async fn with_users(env: &[(&str, &str)]) -> (Cluster, tempfile::TempDir) {
    let cluster = Cluster::started(1, env).await;
    cluster.put(0, "/key/a", "1").await.expect(200);
    enable_auth(&cluster, &[("alice", "READ", "a", "b")]).await;
    let home = tempfile::tempdir().expect("a directory");
    fs::write(home.path().join("password"), "root\n").expect("written");
    (cluster, home)
}

/// A command whose home and working directory are `home`.
fn command(cluster: &Cluster, home: &Path, line: &str) -> tokio::process::Command {
    let mut command = child::command(cluster);
    command.args(line.split(' ')).current_dir(home).env("HOME", home).stderr(Stdio::piped());
    command.env_remove("XDG_CONFIG_HOME").env_remove("XDG_STATE_HOME");
    command
}

async fn run(cluster: &Cluster, home: &Path, line: &str, input: &str) -> Output {
    let mut stdin = tempfile::tempfile().expect("a file");
    stdin.write_all(input.as_bytes()).and_then(|()| std::io::Seek::rewind(&mut stdin)).expect("written");
    child::finish(command(cluster, home, line).stdin(stdin).spawn().expect("it runs")).await
}

async fn run_ok(cluster: &Cluster, home: &Path, line: &str, input: &str) -> String {
    let output = run(cluster, home, line, input).await;
    assert!(output.status.success(), "{line}: {}", output_text(&output));
    output_text(&output)
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it exists").permissions().mode() & 0o777
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a token to expire: .ci/run slow"]
async fn a_schedule_outlives_its_token_or_ends_with_an_error() {
    let (cluster, home) = with_users(&[("AUTH_TOKEN_TTL", "2")]).await;
    let (home, schedule) = (home.path(), "snapshot save --every 4s backups");

    let with_password = format!("{schedule} --user root --password-file password");
    let mut saving = command(&cluster, home, &with_password).spawn().expect("it runs");
    let mut lines = child::lines(&mut saving);
    assert!(child::next(&mut lines).await.contains("revision"));
    fs::rename(home.join("backups"), home.join("archive")).expect("moved");
    assert!(child::next(&mut lines).await.contains("revision"));
    drop(saving);
    assert_eq!(mode(&home.join("backups")), 0o700);

    run_ok(&cluster, home, "login --user root --password-file -", "root\n").await;
    let mut saving = command(&cluster, home, schedule).spawn().expect("it runs");
    let mut lines = child::lines(&mut saving);
    for _ in 0..2 {
        assert!(child::next(&mut lines).await.contains("revision"));
    }
    run_ok(&cluster, home, "user passwd root", "another\n").await;
    let ended = child::finish(saving).await;
    assert_eq!(ended.status.code(), Some(7), "{}", output_text(&ended));
    assert!(output_text(&ended).contains("no more backups are saved"), "{}", output_text(&ended));
}

#[tokio::test(flavor = "multi_thread")]
async fn new_files_are_private_and_existing_ones_keep_their_mode() {
    let (cluster, home) = with_users(&[]).await;
    let (home, dir) = (home.path(), cluster.data_dir(0));
    let modes = || Files::read(&dir).0.keys().map(|file| mode(&dir.join(file))).collect::<Vec<_>>();

    let save = "snapshot save backup.db --user root --password-file password";
    run_ok(&cluster, home, save, "").await;
    assert_eq!(mode(&home.join("backup.db")), 0o600);
    fs::set_permissions(home.join("backup.db"), Permissions::from_mode(0o640)).expect("changed");
    run_ok(&cluster, home, save, "").await;
    assert_eq!(mode(&home.join("backup.db")), 0o640);

    cluster.stop(0).await;
    assert_eq!((mode(&dir), mode(&dir.join("log"))), (0o700, 0o700));
    assert!(modes().iter().all(|mode| *mode == 0o600), "{:?}", modes());

    // The command of the upgrade notes. It also holds for the files that the node replaces later.
    let opened = std::process::Command::new("chmod").args(["-R", "go+rX"]).arg(&dir).status();
    assert!(opened.expect("chmod").success());
    cluster.start(0).await;
    cluster.stop(0).await;
    assert_eq!(mode(&dir), 0o755);
    assert!(modes().iter().all(|mode| mode & 0o040 != 0), "{:?}", modes());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_of_the_machine_sets_a_new_root_password() {
    let (cluster, home) = with_users(&[]).await;
    let (home, dir) = (home.path(), cluster.data_dir(0));
    let online =
        run_ok(&cluster, home, "snapshot save online.db --user root --password-file password", "").await;
    cluster.stop(0).await;
    copy_dir(&dir, &home.join("old"));
    fs::remove_dir_all(&dir).expect("removed");

    let offline = run_ok(&cluster, home, "snapshot save --data-dir old backup.db", "").await;
    let status = run_ok(&cluster, home, "snapshot status backup.db", "").await;
    for said in [online, offline, status] {
        assert!(!said.contains(OPEN_IN_ETCD), "{said}");
    }
    let released = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/released/6465bce4.backup.db.zst");
    fs::copy(released, home.join("released.db.zst")).expect("copied");
    assert!(run_ok(&cluster, home, "snapshot status released.db.zst", "").await.contains(OPEN_IN_ETCD));

    let node =
        format!("--data-dir {} --port {} --node-id {}", dir.display(), cluster.port(0), cluster.name(0));
    let restore = format!("snapshot restore backup.db --reset-root-password {node}");
    assert!(!run(&cluster, home, &restore, "\n").await.status.success() && !dir.exists(), "no password");
    run_ok(&cluster, home, &restore, "new one\n").await;
    cluster.start_alone(0).await;

    let read = || Request::get("/key/a");
    cluster.send_until(0, read().header("authorization", basic_login("root", "new one")), 200).await;
    cluster.ask(0, as_user(read(), "alice")).await.expect(200);
    cluster.ask(0, as_user(read(), "root")).await.expect(401);
    cluster.ask(0, read()).await.expect(401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_without_users_has_no_warning_and_no_password_to_reset() {
    let (cluster, home) = (Cluster::started(1, &[]).await, tempfile::tempdir().expect("a directory"));
    let home = home.path();
    assert!(!run_ok(&cluster, home, "snapshot save backup.db", "").await.contains(OPEN_IN_ETCD));

    let refused =
        run(&cluster, home, "snapshot restore backup.db --data-dir new --reset-root-password", "x\n").await;
    assert!(
        output_text(&refused).contains("no user root") && !home.join("new").exists(),
        "{}",
        output_text(&refused)
    );

    // A service may get its directory from its unit, and not from this file.
    fs::write(home.join("node.toml"), "port = 4100\n").expect("written");
    let said = run_ok(&cluster, home, "snapshot restore backup.db --config node.toml", "").await;
    assert!(said.contains("node.toml does not set data_dir"), "{said}");
}
