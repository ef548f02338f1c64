//! Guarding a job from a shell. `docs` runs the recipes of the guide.

use std::time::Duration;

use super::user::User;
use crate::support::{Proxy, Route};

#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_a_lock_admits_only_its_present_holder() {
    let user = User::new().await;
    user.write("write", r#"bellwether txn --if-exists "$(cat key)" --put progress=1"#);
    for verb in ["lock", "elect"] {
        user.run_ok(&format!("bellwether {verb} job -- sh -c 'echo $BELLWETHER_LOCK_KEY > key; sh write'"))
            .await;
        let former = user.run(&format!("bellwether {verb} job -- sh write")).await;
        assert_eq!(former.code, Some(4), "{former:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timeout_of_zero_waits_for_a_slow_link_but_not_for_a_holder() {
    let user = User::new().await;
    let link = Proxy::to(user.node.port(0)).await;
    link.set(Route { round_trip: Duration::from_millis(400), ..Route::default() });

    for (verb, queue) in [("lock", "locks"), ("elect", "elections")] {
        let once = format!("bellwether {verb} job --timeout 0s --endpoint {} -- echo ran", link.url());
        assert_eq!(user.run_ok(&once).await.out, "ran\n");

        user.node.post(0, &format!("/v1/{queue}/job?ttl=1h"), "1").await.expect(200);
        let skipped = user.run(&once).await;
        assert!(skipped.code == Some(6) && skipped.out.is_empty(), "{skipped:?}");
        assert!(skipped.stderr.contains("Held by another client"), "{skipped:?}");
        assert_eq!(user.run_ok(&format!("bellwether ls {queue}/job/ --count")).await.out, "1\n");
    }
}
