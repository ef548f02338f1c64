//! Files are read exactly or refused, and are written wherever the user may write.

use crate::cli::conventions::user::User;
use crate::support::Etcd;
use crate::support::skip;

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_file_is_refused_with_its_line_and_changes_nothing() {
    let user = User::new().await;
    user.put("app/db/host", "1").await;
    let import = "bellwether import --prefix app/ --delete";
    let files: [(&str, &str, &[u8], &str); 11] = [
        (import, "a.yaml", b"db: {host: a}\ndb: {user: u}\n", "twice, first in line 1"),
        (import, "a.yaml", b"a: 1\nb: !include other.yaml\n", "!include"),
        (import, "a.yaml", b"a/b: 1\na: {b: 2}\n", "twice"),
        (import, "a.json", b"{\"db\":{\"host\":1},\r\n\"db\":{\"user\":1}}", "twice, first in line 1"),
        (import, "a.json", b"{\n// the port\n\"a\":1}", "found '/'"),
        (import, "a.jsonl", b"{\"key\":\"a\",\"value\":1}\n# more\n", "found '#'"),
        (import, "a.env", b"A=1\nA=2\n", "twice"),
        (import, "a.env", b"A=1\nB=caf\xe9\n", "UTF-8"),
        ("bellwether txn", "txn.json", b"{\n/* all */\"then\":[{\"deletePrefix\":\"a\"}]}", "found '/'"),
        ("bellwether put app/db/host - <", "value.json", b"{\"a\":1,\n}", "trailing comma"),
        ("bellwether template", "a.tmpl", b"a\ncaf\xe9\n", "UTF-8"),
    ];
    for (command, name, content, cause) in files {
        user.write(name, content);
        let ran = user.run(&format!("{command} {name}")).await;
        assert!(
            ran.code != Some(0) && ran.stderr.contains("line 2") && ran.stderr.contains(cause),
            "{name}: {ran:?}"
        );
    }
    assert_eq!(user.run_ok("bellwether get '' --prefix").await.out, "app/db/host  1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_says_what_an_import_will_not_restore() {
    let user = User::new().await;
    user.put("name/db/host", "1").await;
    user.put("object/A", "{\"a\":1}").await;
    user.put("same/A", "\"it's 5\"").await;
    let etcd = Etcd::at(&user.node, 0);
    etcd.put("text/A", "plain", 0).await.expect("written");
    etcd.put(&format!("long/{}", "k".repeat(5_000)), "1", 0).await.expect("written");

    for (arguments, note) in [
        ("name/ --output env", "names of 1 key, such as \"name/db/host\""),
        ("object/ --output env", "type of the value"),
        ("object/ --output yaml", "--flat"),
        ("text/", "an import needs --raw"),
        ("long/ --output jsonl", "will refuse"),
        ("object/ --flat --file a.json", "needs --flat"),
        ("same/ --output docker-env --file a.env", "needs --format docker-env"),
    ] {
        let ran = user.run_ok(&format!("bellwether export {arguments}")).await;
        assert!(ran.stderr.contains(note), "{arguments}: {ran:?}");
    }
    assert_eq!(user.read("a.env"), "A=it's 5\n");

    for format in ["json", "jsonl", "yaml", "env", "docker-env"] {
        let copy = format!(
            "bellwether export same/ --output {format} | bellwether import --prefix same/ --format {format}"
        );
        let ran = user.run_ok(&copy).await;
        assert_eq!(
            (&*ran.out, &*ran.stderr),
            ("0 added, 0 changed, 0 removed, 1 unchanged\n", ""),
            "{format}"
        );
    }
}

/// The commands that write a file, each with a string that the file then has. All use the path that `login` needs.
const WRITERS: [(&str, &str); 4] = [
    ("bellwether export --output json --file bellwether/logins.json", "\"key\": 1"),
    ("bellwether template a.tmpl --file bellwether/logins.json -- true", "is 1"),
    ("bellwether snapshot save bellwether/logins.json", "key"),
    ("XDG_CONFIG_HOME=$PWD bellwether login --out", "{}"),
];

/// Runs each writer after `prepare`, below `around`. The file `real` must get the content.
async fn each_writer_writes(around: &str, prepare: &str) {
    let user = User::new().await;
    if user.run(&format!("{around} true")).await.code != Some(0) {
        return skip(&format!("`{around}` does not work here"));
    }
    user.put("key", "1").await;
    user.write("a.tmpl", "is {{ get('key') }}");
    let old = format!("{{{}}}", " ".repeat(100));
    for (writer, text) in WRITERS {
        user.run_ok("mkdir -p bellwether; chmod +w bellwether; rm -f real bellwether/logins.json").await;
        user.write("real", &old);
        user.write("script", format!("set -e; {prepare}; {writer}"));
        user.run_ok(&format!("{around} sh script; code=$?; chmod +w bellwether; exit $code")).await;

        let written = user.read("real");
        assert!(written.contains(text) && !written.ends_with(" }"), "{writer}: {written}");
        assert_eq!(user.run_ok("ls -A bellwether").await.out, "logins.json\n", "{writer}");
    }
}

/// Root may write everywhere, unless it gives up that capability.
fn as_a_user() -> &'static str {
    if rustix::process::geteuid().is_root() { "setpriv --bounding-set=-dac_override" } else { "env" }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_written_through_a_dangling_link() {
    each_writer_writes("env", "rm real; ln -sf real link; ln -s ../link bellwether/logins.json").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_written_in_a_read_only_directory() {
    each_writer_writes(as_a_user(), "ln real bellwether/logins.json; chmod -w bellwether").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mounted_file_is_written() {
    let (around, mount) = ("unshare --map-root-user --mount", "mount --bind real bellwether/logins.json");
    each_writer_writes(around, &format!("touch bellwether/logins.json; {mount}")).await;

    // A container with a read-only root.
    let read_only = "mount --bind -o ro bellwether bellwether; export TMPDIR=$PWD/bellwether";
    each_writer_writes(around, &format!("touch bellwether/logins.json; {read_only}; {mount}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_leaves_a_file_that_is_written_in_place_as_it_was() {
    let user = User::new().await;
    user.put("a", "1").await;
    user.put("a/b", "1").await;
    user.write("a.tmpl", "{{ get('a') }}");
    user.run_ok("mkdir dir; echo old > dir/out; chmod -w dir").await;
    let run = async |command: &str| user.run(&format!("{} bellwether {command}", as_a_user())).await;
    assert_eq!(run("export --file dir/out").await.code, Some(1));
    assert_eq!(user.read("dir/out"), "old\n");

    // The marker of a failed reload cannot lie beside the file.
    for (command, code) in [("false", 1), ("false", 1), ("true", 0), ("false", 0)] {
        assert_eq!(run(&format!("template a.tmpl --file dir/out -- {command}")).await.code, Some(code));
    }
    user.run_ok("chmod +w dir").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_and_ids_keep_their_digits() {
    let user = User::new().await;
    let file = r"printf 'VERSION=3.10\nCOMMIT=12e3456\nPORT=80\nCITY=Köln\n'";
    user.run_ok(&format!("{file} | bellwether import --format properties --prefix a/")).await;
    let keys = user.run_ok("bellwether export a/ | tr -d ' \\n'").await.out;
    assert_eq!(keys, r#"{"CITY":"Köln","COMMIT":"12e3456","PORT":80,"VERSION":"3.10"}"#);

    user.run_ok("bellwether export a/ --file a.properties").await;
    assert_eq!(user.read("a.properties"), "CITY=K\\u00f6ln\nCOMMIT=12e3456\nPORT=80\nVERSION=3.10\n");
    assert!(user.run_ok("bellwether import a.properties --prefix a/").await.out.contains("4 unchanged"));

    user.write("a.yaml", "first: 1\n---\nbase: &base {version: 3.10}\nweb:\n  <<: *base\n---\n");
    let ran = user.run_ok("bellwether import a.yaml --document 2 --prefix y/").await;
    assert!(ran.out.starts_with("2 added") && ran.stderr.contains("3.10 is a number in YAML"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unset_prefix_does_not_empty_the_store() {
    let user = User::new().await;
    user.put("other", "1").await;
    user.write("a.json", r#"{"a":1}"#);
    let ran = user.run("bellwether import a.json --prefix \"$UNSET\" --delete").await;
    assert!(ran.code == Some(2) && ran.stderr.contains("--all"), "{ran:?}");
    let ran = user.run("bellwether import --etcd \"$BELLWETHER_ENDPOINT\" \"$UNSET\" --delete").await;
    assert_eq!(ran.code, Some(2), "{ran:?}");
    let ran = user.run_ok("bellwether import a.json --prefix '' --delete --all").await;
    assert!(ran.out.contains("1 added, 0 changed, 1 removed"), "{ran:?}");
}
