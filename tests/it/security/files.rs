//! Files that hold keys or credentials.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::support::{Cluster, bare_command, output_text, run_ok};

fn mode(file: &Path) -> u32 {
    fs::metadata(file).expect("a file").permissions().mode() & 0o777
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_export_is_private_and_an_existing_one_keeps_its_mode() {
    let cluster = Cluster::started(1, &[]).await;
    cluster.put(0, "/key/a", "1").await.expect(200);
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("keys.json");
    let export =
        || run_ok(&["export", "--endpoint", &cluster.url(0), "--file", file.to_str().expect("text")]);

    export();
    assert_eq!(mode(&file), 0o600);

    fs::set_permissions(&file, Permissions::from_mode(0o644)).expect("an own file");
    export();
    assert_eq!(mode(&file), 0o644);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_text_of_an_encrypted_file_is_no_secret_and_no_password() {
    let cluster = Cluster::started(1, &[]).await;
    let dir = tempfile::tempdir().expect("a directory");
    let (url, file) = (cluster.url(0), dir.path().join("encrypted"));
    let command = |line: &str| {
        let mut command = bare_command();
        command.args(line.split(' ')).current_dir(&dir).env("BELLWETHER_ENDPOINT", &url);
        command.stdin(File::open(&file).expect("a file")).output().expect("it runs")
    };
    fs::write(&file, "").expect("written");
    assert!(command("snapshot save backup.db").status.success());

    for header in ["$ANSIBLE_VAULT;1.1;AES256\n", "$ANSIBLE_VAULT;1.2;AES256;production\r\n"] {
        fs::write(&file, format!("{header}{}\n", "3965".repeat(20))).expect("written");
        for line in [
            "serve --port=0 --cluster-secret-file=encrypted",
            "serve --port=0 --cluster-secret-file=encrypted --check",
            "auth enable",
            "user add shop",
            "user passwd root",
            "get a --user=root --password-file=encrypted",
            "get a --user=root --password-file=-",
            "snapshot restore backup.db --data-dir=restored --reset-root-password",
        ] {
            let output = command(line);
            let names_cause = output_text(&output).contains("encrypted with ansible-vault");
            assert!(!output.status.success() && names_cause, "{line}: {output:?}");
        }
    }
    assert_eq!(run_ok(&["user", "list", "--endpoint", &url]), "");
}
