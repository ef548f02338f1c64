//! An import is one revision if it fits, and one key of a revision can be undone alone.

use std::collections::BTreeMap;
use std::ops::Range;

use bellwether_base::limits::MAX_RELEASE_KEYS;
use serde_json::json;

use super::conventions::user::User;

/// A proxy with the limit and the rows of a node of 0.10. It writes its port to a file.
const OLD_NODE: &str = r#"
import http.client, http.server, json, os

class Proxy(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.path.startswith("/v1/txn") and len(json.loads(body)["then"]) > 128:
            status, headers, reply = 400, [], b'{"error":"at most 128 conditions"}'
        else:
            node = http.client.HTTPConnection(os.environ["BELLWETHER_ENDPOINT"].removeprefix("http://"))
            node.request(self.command, self.path, body, dict(self.headers))
            response = node.getresponse()
            status, headers, reply = response.status, response.getheaders(), response.read()
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(reply.replace(b'"fromValue"', b'"a"').replace(b'"toValue"', b'"b"'))

    do_POST = do_GET

server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
print(server.server_port, flush=True)
server.serve_forever()
"#;

fn file_of(numbers: Range<usize>, value: &str) -> String {
    json!(numbers.map(|number| (format!("k{number:05}"), value)).collect::<BTreeMap<_, _>>()).to_string()
}

async fn revision(user: &User) -> u64 {
    let page = user.node.get(0, "/v1/keys?limit=1").await.expect(200).json();
    page["revision"].as_u64().expect("a revision")
}

/// Returns the revisions that it has taken, and what it has printed.
async fn import(user: &User, file: String, flags: &str) -> (u64, String) {
    user.write("a.json", file);
    let before = revision(user).await;
    let ran = user.run_ok(&format!("bellwether import a.json --into a/ {flags}")).await;
    (revision(user).await - before, ran.out + &ran.stderr)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_is_one_revision_up_to_the_limit_of_its_changes() {
    const HALF: usize = MAX_RELEASE_KEYS / 2;
    let user = User::new().await;
    assert_eq!(import(&user, file_of(0..MAX_RELEASE_KEYS, "v"), "").await.0, 1);

    // Unchanged keys do not count, and deleted ones do.
    let (revisions, printed) = import(&user, file_of(HALF..3 * HALF, "v"), "--delete").await;
    assert!(printed.contains("5000 added, 0 changed, 5000 removed, 5000 unchanged"), "{printed}");
    assert!(revisions == 1 && printed.contains("--prefix a/ --only 3`"), "{printed}");

    let (revisions, printed) = import(&user, file_of(0..MAX_RELEASE_KEYS - 1, "v"), "--delete").await;
    assert!(revisions > 1 && printed.contains("5000 added, 0 changed, 5001 removed"), "{printed}");
    assert_eq!(user.run_ok("bellwether ls a/ --count").await.out, "9999\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_values_that_an_import_replaces_or_deletes_count_for_its_limit() {
    let user = User::new().await;
    let long = |letter: &str| letter.repeat(700_000);
    assert_eq!(import(&user, file_of(0..4, &long("a")), "").await.0, 1);
    assert_eq!(import(&user, file_of(0..4, &long("b")), "").await.0, 4);
    assert_eq!(import(&user, file_of(4..6, &long("c")), "--delete").await.0, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_node_gets_an_import_in_parts_and_its_preview_is_whole() {
    let user = User::new().await;
    user.write("proxy.py", OLD_NODE);
    let _proxy = user.start("exec python3 proxy.py > port");
    let old = format!("--endpoint 127.0.0.1:{}", user.wait_for("port").await.trim());

    let value = format!("{}end", "x".repeat(100));
    let (revisions, printed) = import(&user, file_of(0..300, &value), &old).await;
    assert!(revisions == 3 && printed.starts_with("300 added"), "{printed}");
    assert!(printed.contains("takes several revisions") && printed.contains("--only 2..4"), "{printed}");

    let ran = user.run_ok(&format!("bellwether revert --prefix a/ --only 4 --dry-run {old}")).await;
    assert_eq!(ran.out.matches(&value).count(), 300 - 256, "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_key_of_a_revision_is_undone_alone() {
    let user = User::new().await;
    user.run_ok(
        "bellwether txn --put c/a=1 --put c/ab=1 --put c/b=1; bellwether txn --put c/a=2 --put c/ab=2 --put c/b=2
         bellwether put c/b 3",
    )
    .await;

    for (key, code, says) in [
        ("c/a", 0, "1 changed"),
        ("c/a", 0, "1 already reverted"),
        ("c/b", 4, "conflict: c/b"),
        ("c/", 3, "add --prefix"),
        ("''", 2, "the key is empty"),
    ] {
        let ran = user.run(&format!("bellwether revert {key} --only 3")).await;
        assert!(ran.code == Some(code) && format!("{ran:?}").contains(says), "{key}: {ran:?}");
    }
    assert_eq!(user.run_ok("bellwether get c/ --prefix").await.out, "c/a  1\nc/ab  2\nc/b  3\n");
}
