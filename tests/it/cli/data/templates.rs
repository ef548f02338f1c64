//! Templates with many keys, and with numbers as people write them.

use crate::cli::conventions::user::User;
use crate::support::{WAIT_TIMEOUT, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_number_calculates_rightly_and_prints_as_written() {
    let user = User::new().await;
    for (key, value) in [("n/half", "0.50"), ("n/most", "0.9"), ("version", "1.10")] {
        user.put(key, value).await;
    }
    user.write("part", "{{ x * 4 }}");
    for (source, text) in [
        (
            "{{ x > 0.9 }} {{ 0.9>x }} {{ 0 < x <= 0.5 }} {{ x == 0.5 }} {{ x is lt 1 }}",
            "false true true true true",
        ),
        (
            "é {{ x * 2 }} {{ x + x }} {{ 1-(x+1)*-2**2 }} {{ ((x)) / (1 + 1) }} {{ x|float * 2 }}",
            "é 1.0 1.0 -5.0 0.25 1.0",
        ),
        (
            "{{ v }} {{ 'v' ~ v }} {{ 'v' + v }} {{ v == '1.10' }} {{ v.split('.')[1] }}",
            "1.10 v1.10 v1.10 true 10",
        ),
        (
            "{{ list('n/')|map(attribute='value')|max }} {{ (list('n/')|sort(attribute='value'))[0].name }}",
            "0.9 half",
        ),
        ("{{ list('n/')|selectattr('value', '>', 0.6)|list|length }} {% include 'part' %}", "1 2.0"),
        ("{{ [v, 1.9, x]|sort|join(' ') }} {{ [v, 2]|min }} {{ '0.50' * 2 }}", "0.50 1.10 1.9 1.10 0.500.50"),
        ("{{ [{'a': 1}, {}]|selectattr('a', 'eq', 1)|list|length }}", "1"),
        ("{% if not x > 1 and 1 + 1 in [2] -%} {{ [1] + [2] if x < 1 else 0 }}{% endif %}", "[1, 2]"),
    ] {
        user.write("a.tmpl", "{% set x, v = get('n/half'), get('version') %}".to_owned() + source);
        assert_eq!(user.run_ok("bellwether template a.tmpl").await.out, text, "{source}");
    }

    user.write("a.tmpl", "\n{{ get('n/half') > typo }}");
    let ran = user.run("bellwether template a.tmpl").await;
    assert!(ran.code == Some(3) && ran.stderr.contains("a.tmpl:2: `typo`"), "{ran:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_bytes_get_a_note() {
    let user = User::new().await;
    user.write("bytes", b"a\xff");
    user.run_ok("bellwether put tls/key --raw - < bytes").await;
    for (source, is_noted) in [("{{ get('tls/key') }}", true), ("{{ list('tls/')|length }}", false)] {
        user.write("a.tmpl", source);
        let ran = user.run_ok("bellwether template a.tmpl").await;
        assert_eq!(ran.stderr.contains("not UTF-8, such as those in \"tls/key\""), is_noted, "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_keys_are_followed_with_few_files_whatever_the_user_may_read() {
    let user = User::new().await;
    user.write(
        "a.tmpl",
        "{% for n in range(60, 100) %}{{ get('k' ~ n, '') }}{% endfor %}{{ list('k99/')|length }}",
    );
    user.run_ok(
        "set -e; echo a | bellwether user add app; bellwether role add app; bellwether user grant-role app app
        for n in $(seq 60 99); do bellwether role grant-permission app read k$n; done
        bellwether role grant-permission app read k99/ --prefix; echo a | bellwether auth enable",
    )
    .await;

    let names = ["root", "app"];
    let _watchers = names.map(|name| {
        user.start(&format!(
            "ulimit -n 40; exec bellwether template a.tmpl --watch --file {name} --user {name}:a"
        ))
    });
    for (change, text) in
        [("put k60 1", "10"), ("put k87 2", "120"), ("put k99/a 1", "121"), ("del k87", "11")]
    {
        user.run_ok(&format!("bellwether {change} --user root:a")).await;
        for name in names {
            let is_current = || std::fs::read_to_string(user.path(name)).is_ok_and(|now| now == text);
            eventually(WAIT_TIMEOUT, async || {
                is_current().then_some(()).ok_or(format!("{name} misses {change}"))
            })
            .await;
        }
    }
}
