//! Templates with whole folders, and with the variables of the environment.

use serde_json::Value;

use super::conventions::user::User;
use crate::support::{WAIT_TIMEOUT, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_tree_is_nested_as_an_export_and_is_followed() {
    let user = User::new().await;
    user.run_ok(
        r#"set -e; for key in a-b a/b/c a/b/d a/e a0 f/ g//h; do bellwether put c/$key '[1,{"x":null}]'; done
           bellwether put c/text --raw plain; bellwether put c/a/leased 1 --ttl 1h; bellwether put cd 1"#,
    )
    .await;
    user.write("a.tmpl", "{{ tree('c') }}");
    let printed =
        async |command| serde_json::from_str::<Value>(&user.run_ok(command).await.out).expect("JSON");
    assert_eq!(printed("bellwether template a.tmpl").await, printed("bellwether export c/").await);

    user.write(
        "a.tmpl",
        "{% set c = tree(env('STAGE') ~ '/') %}{{ c.db.v if c.db is defined else 'none' }}\n",
    );
    let _watch = user.start("STAGE=c exec bellwether template a.tmpl --watch --file out");
    assert_eq!(user.wait_for("out").await, "none\n");
    user.put("c/db/v", "1.10").await;
    eventually(WAIT_TIMEOUT, async || (user.read("out") == "1.10\n").then_some(()).ok_or(user.read("out")))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_missing_needs_a_default_and_what_cannot_nest_is_named() {
    let user = User::new().await;
    user.put("c/db", "1").await;
    user.put("c/db/port", "2").await;
    for (source, code, says) in [
        ("{{ tree('none/', {}) }} {{ env('UNSET', 'dev') }}", 0, "{} dev"),
        ("{{ tree('none/') }}", 3, "a.tmpl:1: the folder \"none/\" has no keys"),
        ("{{ env('UNSET') }}", 3, "a.tmpl:1: the variable \"UNSET\" is not set"),
        ("{{ tree('c/', {}) }}", 1, "\"db\" has a value, and is also the parent of \"db/port\""),
    ] {
        user.write("a.tmpl", source);
        let ran = user.run("bellwether template a.tmpl 2>&1").await;
        assert!(ran.code == Some(code) && ran.out.contains(says), "{source}: {ran:?}");
    }
}
