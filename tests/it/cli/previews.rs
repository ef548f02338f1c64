//! A preview hides no change, but shows no secret, and a line of the history says what it leaves out.

use serde_json::{Value, json};

use super::conventions::user::User;

fn rules(limit: u64, allow: &str) -> String {
    let between = ["/api/customers", "/api/invoices", "/api/orders"];
    json!([{"limit": limit}, between, {"allow": allow, "path": "/admin"}]).to_string()
}

async fn printed_json(user: &User, command: &str) -> Value {
    let ran = user.run_ok(&format!("bellwether {command} --output json")).await;
    serde_json::from_str(&ran.out).unwrap_or_else(|error| panic!("{command}: {error}: {ran:?}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_shows_each_changed_item_and_whole_values() {
    let (user, other) = (User::new().await, User::new().await);
    let (closed, open) = (rules(100, "office"), rules(200, "everybody"));
    other.put("e/rules", &open).await;
    user.put("e/rules", &open).await;
    user.run_ok("bellwether snapshot save b.db").await;
    user.put("e/rules", &closed).await;
    user.write("e.json", format!(r#"{{"rules":{open}}}"#));
    user.write("txn.json", format!(r#"{{"then":[{{"put":"e/rules","value":{open}}}]}}"#));

    let table = r#"~ e/rules
    - [0]: {"limit":100}
    + [0]: {"limit":200}
    - [2]: {"allow":"office","path":"/admin"}
    + [2]: {"allow":"everybody","path":"/admin"}
"#;
    for command in [
        "import e.json --into e/",
        &format!("import --etcd {} e/", other.node.url(0)),
        "txn txn.json",
        "revert e/rules",
        "revert e/rules --only 3",
        "revert --prefix e/ --at 2",
        "revert --prefix e/ --from b.db",
    ] {
        let ran = user.run_ok(&format!("bellwether {command} --dry-run")).await;
        assert!(ran.out.starts_with(table), "{command}: {}", ran.out);
        let json = printed_json(&user, &format!("{command} --dry-run")).await;
        let row = json.get(0).unwrap_or(&json);
        assert_eq!([&row["from"], &row["to"]], [&closed, &open], "{command}");
    }

    user.write("other.json", r#"{"z":1}"#);
    for command in ["del e/rules", "txn --delete e/rules", "import other.json --into e/ --delete"] {
        let json = printed_json(&user, &format!("{command} --dry-run")).await;
        let deletion = json!({"action": "delete", "key": "e/rules", "from": closed});
        assert!(json.as_array().expect("rows").contains(&deletion), "{command}: {json}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn texts_are_shown_by_their_lines_and_bytes_in_base64() {
    let user = User::new().await;
    user.write("old", "listen 80;\nroot /srv;\ndeny all;\n");
    user.write("new", "# \x1b[2J\nlisten 80;\nroot /srv;\nallow all;\n");
    user.write("bytes", [0xff; 90]);
    user.run_ok(
        "bellwether put t/conf --raw - < new; bellwether put t/gone --raw - < old; bellwether put t/key --raw - < bytes
         bellwether put t/conf --raw - < old; bellwether del t/gone; bellwether del t/key",
    )
    .await;

    let expected = r"~ t/conf
    + line 1: # \u001b[2J
    - line 4: deny all;
    + line 4: allow all;
+ t/gone  (plain text)
    + line 1: listen 80;
    + line 2: root /srv;
    + line 3: deny all;
";
    let revert = "revert --prefix t/ --at 4 --dry-run";
    let ran = user.run_ok(&format!("bellwether {revert}")).await;
    assert!(ran.out.starts_with(expected), "{}", ran.out);
    let row = &printed_json(&user, revert).await[2];
    assert_eq!([&row["to"], &row["toEncoding"]], [&"/".repeat(120), "base64"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_do_not_fit_into_the_reply_of_a_revert_are_whole_too() {
    let user = User::new().await;
    let value = json!("x".repeat(1_000_000)).to_string();
    for number in 0..6 {
        user.put(&format!("l/{number}"), &value).await;
    }

    let reply = user.node.get(0, "/v1/revert?prefix=l/&revision=1").await.expect(200).json();
    assert!(
        reply["changes"][0]["fromValue"]["value"] == value && reply["changes"][5].get("fromValue").is_none()
    );
    let rows = printed_json(&user, "revert --prefix l/ --at 1 --dry-run").await;
    assert_eq!(rows.as_array().expect("rows").iter().filter(|row| row["from"] == value).count(), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_of_the_history_says_that_it_leaves_a_change_out() {
    let user = User::new().await;
    for (key, allow, has_more) in [("one", "office", false), ("two", "public", true)] {
        for list in [rules(100, "office"), rules(200, allow)] {
            user.put(&format!("{key}/list"), &list).await;
            user.put(&format!("{key}/object"), &format!(r#"{{"rules":{list}}}"#)).await;
        }
        for key in ["list", "object"].map(|name| format!("{key}/{name}")) {
            for flag in ["", "--prefix"] {
                let listed = user.run_ok(&format!("bellwether history {flag} {key}")).await.out;
                assert_eq!(listed.contains("(and more)"), has_more, "{listed}");
            }
            let page =
                user.node.get(0, &format!("/v1/history/{key}?prefix&excerpts")).await.expect(200).json();
            let row = &page["versions"][0];
            for text in [&row["excerpt"], &row["differences"][0]["to"]] {
                assert_eq!(text.as_str().expect("text").ends_with("(and more)"), has_more, "{row}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_preview_hides_secrets_but_shows_that_they_change() {
    let (user, other) = (User::new().await, User::new().await);
    let document = |n: u8| {
        json!({
            "accounts": [{"name": "a", "token": format!("SECRET{n}")}],
            "host": n,
            "password": format!("SECRET{n}"),
            "tls": format!("-----BEGIN PRIVATE KEY-----\nSECRET{n}\n-----END PRIVATE KEY-----\n"),
            "url": format!("pg://a:SECRET@db-{n}"),
        })
    };
    let release =
        async |user: &User, n| user.node.put(0, "/v1/tree/c/", &document(n).to_string()).await.expect(200);
    release(&other, 2).await;
    release(&user, 2).await;
    user.run_ok("bellwether snapshot save b.db").await;
    release(&user, 1).await;
    user.write("c.json", document(2).to_string());
    let fields = document(2).as_object().cloned().expect("an object").into_iter();
    let puts =
        Vec::from_iter(fields.map(|(name, value)| json!({"put": format!("c/{name}"), "value": value})));
    user.write("txn.json", json!({"then": puts}).to_string());

    let table = r#"~ c/accounts  [{"name":"a","token":"(hidden 1)"}] -> [{"name":"a","token":"(hidden 2)"}]
~ c/host  1 -> 2
~ c/password  (hidden) -> (hidden)
~ c/tls  "(hidden 1)" -> "(hidden 2)"
~ c/url  "pg://a:(hidden 1)@db-1" -> "pg://a:(hidden 1)@db-2"
"#;
    for command in [
        "apply c.json --into c/",
        "import c.json --into c/",
        &format!("import --etcd {} c/", other.node.url(0)),
        "txn txn.json",
        "revert --prefix c/ --only 3",
        "revert --prefix c/ --from b.db",
    ] {
        let preview = async |flags: &str| {
            user.run_ok(&format!("bellwether {command} --dry-run {flags} 2>&1")).await.out
        };
        let shown = preview("").await;
        assert!(shown.contains(table) && !shown.contains("SECRET"), "{command}: {shown}");
        assert!(
            preview("--show-secrets").await.contains(r#"~ c/password  "SECRET1" -> "SECRET2""#),
            "{command}"
        );
        assert_eq!(
            preview("--hide-values").await.matches("  (hidden) -> (hidden)\n").count(),
            5,
            "{command}"
        );

        let json = printed_json(&user, &format!("{command} --dry-run")).await;
        let rows = json.get("changes").unwrap_or(&json);
        assert_eq!(rows[4], json!({"action": "change", "key": "c/url", "hidden": true}), "{command}");
        assert!(rows[1]["to"] == "2" && !json.to_string().contains("SECRET"), "{command}: {json}");
    }

    user.write("octal.yaml", "password: 01234567\n");
    for command in [
        "del --prefix c/ --dry-run -o json",
        "revert c/password --dry-run",
        "revert c/password --dry-run -o json",
        r#"txn --if-value 'c/password="SECRET3"' --put a=1"#,
        "import octal.yaml --into d/ --dry-run",
        "apply octal.yaml --into d/",
        "revert --prefix c/ --only 3",
    ] {
        let shown = user.run(&format!("bellwether {command} 2>&1")).await.out;
        assert!(
            shown.contains("/password") && !shown.contains("SECRET") && !shown.contains("1234"),
            "{shown}"
        );
    }
    assert_eq!(user.run_ok("bellwether get c/password").await.out, "\"SECRET2\"\n");
}
