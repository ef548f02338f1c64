//! `apply` makes a folder equal to its files, and the command that it prints takes that back.

use serde_json::{Map, Value, json};

use super::conventions::user::User;
use crate::support::repository::read;
use crate::support::{Request, Rng, seed};

async fn tree(user: &User) -> Value {
    user.node.get(0, "/v1/tree/app/").await.expect(200).json()
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_are_layers_of_folders() {
    let user = User::new().await;
    user.run_ok("mkdir -p base/web base/.git prod").await;
    user.write("base/web/db.yaml", "host: a\nport: 1\ndebug: true\n");
    user.write("base/queue.toml", "size = 5\n");
    user.write("base/README.md", "text");
    user.write("prod/web.env", "DB_HOST=b\nTOKEN=c\n");
    user.write("prod/web.json", r#"{"db": {"debug": null}}"#);

    let review = user.run("bellwether apply base/ prod --into app --dry-run --exit-code").await;
    assert!(review.code == Some(4) && review.out.contains("--since 1"), "{review:?}");
    assert!(review.stderr.contains("skipped base/README.md"), "{review:?}");
    assert_eq!(tree(&user).await, json!({}));

    let done = user.run_ok("bellwether apply base prod --into app/ --since 1").await;
    assert!(
        done.out.contains("+ app/web/db/host") && done.stderr.contains("--prefix app/ --only 2"),
        "{done:?}"
    );
    assert_eq!(
        tree(&user).await,
        json!({"queue": {"size": 5}, "web": {"TOKEN": "c", "db": {"host": "b", "port": 1}}})
    );
    user.run_ok("bellwether apply base prod --into app/ --dry-run --exit-code").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_changes_nothing() {
    let user = User::new().await;
    user.write("good.yaml", "pool: 50\n");
    user.write("fifty.yaml", "pool: fifty\n");
    user.write("broken.yaml", "a: 1\nb: [\n");
    user.write("none.yaml", "pool: null\n");
    user.write("commented.yaml", "a: 1\npool: # none\n#  size: 1\n");
    user.write("anchored.yaml", "a: 1\npool: &pool\t# none\n");
    user.write("unset.yaml", "a: 1\ndb: {port: null, host: , pool: 4}\n");
    user.write("explained.yaml", "pool: null\t# reason:\n");
    user.write("keys.jsonl", r#"{"key":"a","value":1}"#);
    user.write("dump.json", r#"[{"key":"a","flags":0,"value":"MQ=="}]"#);
    user.write("slash.yaml", "pool/size: 1\n");
    user.write("vault.properties", "$ANSIBLE_VAULT;1.1;AES256\n6231\n");
    user.write("merge.properties", "<<<<<<< HEAD\na=1\n=======\nb=2\n>>>>>>> main\n");
    let check = r#"--check 'grep -q ": [0-9]" "$BELLWETHER_NEW_FILE" || exit 4'"#;
    user.run_ok(&format!(
        "mkdir links empty; ln -s missing links/web; bellwether apply good.yaml --into app/ {check}"
    ))
    .await;
    user.run_ok("mkdir d0; for n in $(seq 40); do mkdir d$n; for l in a b; do ln -s ../d$((n - 1)) d$n/$l; done; done").await;
    user.write(
        "huge.json",
        Value::from_iter((0..20).map(|key| (key.to_string(), "x".repeat(1_000_000)))).to_string(),
    );

    for (arguments, code, says) in [
        ("huge.json --into app/".to_owned(), 2, "Too large"),
        ("d40 --into app/".to_owned(), 2, "links lead to"),
        (format!("fifty.yaml --into app/ {check}"), 1, "rejected"),
        ("fifty.yaml --into app/ --since 1".to_owned(), 4, "app/pool"),
        ("good.yaml broken.yaml --into app/".to_owned(), 2, "broken.yaml: line"),
        ("good.yaml none.yaml --into app/".to_owned(), 2, "no keys"),
        ("good.yaml missing/ --into app/".to_owned(), 1, "missing/"),
        ("fifty.yaml links --into app/".to_owned(), 1, "links/web"),
        ("good.yaml commented.yaml --into app/".to_owned(), 2, "line 2: \"pool\": it has no value"),
        ("good.yaml anchored.yaml --into app/".to_owned(), 2, "line 2: \"pool\": it has no value"),
        ("good.yaml unset.yaml --into app/".to_owned(), 2, "line 2: \"db/host\": it has no value"),
        ("good.yaml explained.yaml --into app/".to_owned(), 2, "no keys"),
        ("good.yaml slash.yaml --into app/".to_owned(), 2, "would replace \"pool\" of good.yaml: line 1"),
        ("good.yaml slash.yaml --into app/".to_owned(), 2, "a name with a / is split into levels"),
        ("vault.properties --into app/".to_owned(), 2, "encrypted with ansible-vault"),
        ("merge.properties --into app/".to_owned(), 2, "line 1: this is one of git's conflict markers"),
        ("fifty.yaml empty --into app/".to_owned(), 2, "empty has no file"),
        ("fifty.yaml $UNSET/ --into app/".to_owned(), 2, "root directory"),
        ("fifty.yaml --into app/$UNSET/".to_owned(), 2, "is empty"),
        ("fifty.yaml <(false) --format yaml --into app/".to_owned(), 2, "it is empty"),
        ("keys.jsonl --into app/".to_owned(), 2, "bellwether import"),
        ("dump.json --into app/".to_owned(), 2, "bellwether import"),
        ("good.yaml --into \"$UNSET/\"".to_owned(), 2, "--all"),
    ] {
        let ran = user.run(&format!("bellwether apply {arguments}")).await;
        assert!(ran.code == Some(code) && ran.stderr.contains(says), "{arguments}: {ran:?}");
    }
    assert_eq!(tree(&user).await, json!({"pool": 50}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_terminal_confirms_exactly_what_it_has_seen() {
    let user = User::new().await;
    user.write("a.yaml", "a: 1\n");
    for (answer, colleague_writes, code) in [("n\n", false, 1), ("y\n", true, 4), ("y\n", false, 0)] {
        let mut terminal = user.terminal("bellwether apply a.yaml --into app/");
        assert!(terminal.until("[y/N]").await.contains("app/a"));
        if colleague_writes {
            user.put("app/hotfix", "1").await;
        }
        terminal.press(answer).await;
        assert_eq!(terminal.exit_code().await, Some(code));
        assert_eq!(tree(&user).await == json!({"a": 1}), code == 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reviewer_needs_only_to_read_and_a_release_the_whole_folder() {
    let user = User::new().await;
    user.write("a.yaml", "a: 1\n");
    user.run_ok(
        "echo secret | bellwether user add ann && bellwether role add reviewer && bellwether user grant-role ann reviewer \
         && bellwether role grant-permission reviewer read app/ --prefix \
         && bellwether role grant-permission reviewer write app/a && echo secret | bellwether auth enable",
    )
    .await;
    user.run_ok("bellwether apply a.yaml --into app/ --user ann:secret --dry-run").await;
    assert_eq!(user.run("bellwether apply a.yaml --into app/ --user ann:secret").await.code, Some(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guide_s_job_releases_only_the_newest_commit_and_notices_a_refused_variable() {
    let guide = read("docs/guides/configuration-from-git.md");
    let job = guide.split("```").find(|block| block.contains("git fetch")).expect("the job");
    let user = User::new().await;
    user.write("job", job.trim_start_matches("sh"));
    user.write("releaser", "made-up");
    user.run_ok(
        "set -e; bellwether user add releaser < releaser; bellwether role add releaser; bellwether user grant-role releaser releaser
         for prefix in config/prod/ groups/prod/ locks/; do bellwether role grant-permission releaser readwrite $prefix --prefix; done
         bellwether put config/prod/web/pool 0; bellwether auth enable < releaser
         git init -q -b main origin; cd origin; mkdir base prod; touch prod/none.yaml; ln -s \"$(which true)\" validate",
    )
    .await;
    let login = "export BELLWETHER_USER=releaser BELLWETHER_PASSWORD_FILE=releaser;";
    let run = "exec bellwether run config/prod/web/ --watch --group prod/web --ready true -- sleep 600";
    let _instance = user.start(&format!("{login} {run}"));
    user.run_ok(&format!("{login} until bellwether rollout prod/ --wait; do sleep 0.1; done")).await;
    let merge_and_release = async |name: &str, yaml: &str| {
        user.write("origin/base/web.yaml", yaml);
        let commit = format!("git add .; git -c user.name=ci -c user.email=ci@example.org commit -qm {name}");
        user.run(&format!(
            "cd origin; {commit}; git clone -q . ../{name}; cd ../{name}; passwords=.. sh ../job"
        ))
        .await
    };

    assert_eq!(merge_and_release("first", "pool: 1").await.code, Some(0));
    assert_eq!(merge_and_release("second", "pool: 2").await.code, Some(0));
    let retry = user.run("cd first; passwords=.. sh ../job").await;
    assert!(retry.code == Some(1) && retry.stderr.contains("newer commit"), "{retry:?}");
    assert_eq!(user.run_ok("bellwether get config/prod/web/pool --user root:made-up").await.out, "2\n");

    let refused = merge_and_release("third", "JAVA_OPTS: a").await;
    assert!(refused.code == Some(4) && refused.stderr.contains("--allow JAVA_OPTS"), "{refused:?}");
}

const NAMES: [&str; 4] = ["a", "a-b", "b", "ü ?"];

/// Objects are never empty, because the model could not tell those from objects that have lost their last field.
fn any_object(rng: &mut Rng, depth: u32) -> Value {
    let field = |_| {
        let value = match rng.below(if depth > 0 { 8 } else { 5 }) {
            0 => Value::Null,
            1 => json!(rng.below(3)),
            2 => json!(rng.below(3).to_string()),
            3 => json!("text"),
            4 => json!([rng.below(2), {"x": null}]),
            _ => any_object(rng, depth - 1),
        };
        (NAMES[rng.below(NAMES.len())].to_owned(), value)
    };
    (0..3).map(field).collect::<Map<_, _>>().into()
}

/// A merge patch, as in RFC 7386, except that an object goes with its last field.
fn merge(base: &mut Map<String, Value>, layer: &Value) {
    for (name, value) in layer.as_object().expect("an object") {
        let earlier = base.remove(name);
        if value.is_object() {
            let mut inner = earlier.and_then(|earlier| earlier.as_object().cloned()).unwrap_or_default();
            merge(&mut inner, value);
            base.extend((!inner.is_empty()).then(|| (name.clone(), inner.into())));
        } else if !value.is_null() {
            base.insert(name.clone(), value.clone());
        }
    }
}

/// The names and the exact bytes of all keys.
async fn stored(user: &User) -> Vec<(Value, Value)> {
    let all =
        user.node.post(0, "/v3/kv/range", r#"{"key":"AA==","range_end":"AA=="}"#).await.expect(200).json();
    all["kvs"].as_array().into_iter().flatten().map(|kv| (kv["key"].clone(), kv["value"].clone())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn any_folder_becomes_equal_to_any_layers_and_comes_back() {
    let (user, mut rng) = (User::new().await, Rng::new(seed()));
    for _ in 0..20 {
        // Hotfixes of any shape: plain text, bytes, white space, objects as values, and keys below other keys.
        for _ in 0..4 {
            let key = (0..=rng.below(3)).map(|_| NAMES[rng.below(NAMES.len())]).collect::<Vec<_>>().join("/");
            let key = bellwether_client::internal::encode_key(&key).expect("a key");
            let values: [&[u8]; 6] = [b"text", b"\xff\0", b"1\n", b"", b"{\"a\": 1}", b"\"1\""];
            let put = Request::put(format!("/key/app/{key}"), values[rng.below(values.len())].to_vec());
            user.node.ask(0, put.header("content-type", "application/octet-stream")).await.expect(200);
        }
        let before = stored(&user).await;

        let layers: Vec<Value> = (0..=rng.below(3)).map(|_| any_object(&mut rng, 2)).collect();
        let mut expected = layers[0].as_object().cloned().expect("an object");
        layers[1..].iter().for_each(|layer| merge(&mut expected, layer));
        let mut command = "bellwether apply --into app/ --output json".to_owned();
        for (number, layer) in layers.iter().enumerate() {
            let file = format!("{number}.{}", ["json", "yaml"][rng.below(2)]);
            user.write(&file, format!("{layer:#}"));
            command += &format!(" {file}");
        }

        let first = user.run(&command).await;
        if expected.is_empty() {
            assert_eq!((first.code, stored(&user).await), (Some(2), before), "{layers:?}");
            continue;
        }
        assert_eq!((first.code, tree(&user).await), (Some(0), expected.into()), "{layers:?}: {first:?}");
        let [first_report, again]: [Value; 2] = [&first.out, &user.run_ok(&command).await.out]
            .map(|out| serde_json::from_str(out).expect("JSON"));
        assert_eq!(again, json!({"revision": first_report["revision"], "changes": []}));

        if let Some(undo) = first.stderr.split('`').nth(1) {
            user.run_ok(undo).await;
        }
        assert_eq!(stored(&user).await, before, "{layers:?}");
    }
}
