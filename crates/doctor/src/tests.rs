//! Cases that are hard to cause on demand. `tests/it/operations/doctor.rs` injects the faults into real clusters.

use super::*;

/// A healthy cluster in which node-1 leads.
fn healthy(size: usize) -> Survey {
    let member = |i: usize| Member {
        node_id: format!("node-{i}"),
        member_id: i.to_string(),
        peer_url: format!("http://host-{i}:4000"),
        voter: true,
        version: Some("1.0.0".to_owned()),
        round_trip_ms: Some(1.0),
        ..Member::default()
    };
    let facts = |i: usize| Facts {
        node_id: format!("node-{i}"),
        member_id: Some(i.to_string()),
        cluster_id: Some("c".to_owned()),
        version: "1.0.0".to_owned(),
        leader_id: Some("node-1".to_owned()),
        term: 1,
        members: (1..=size).map(member).collect(),
        ..Facts::default()
    };
    Survey { facts: (1..=size).map(facts).collect(), ..Survey::default() }
}

fn takes(ms: f64) -> Option<Latency> {
    Some(Latency { count: 20, ms })
}

fn found(survey: &Survey) -> Vec<(Cause, String)> {
    diagnose(survey, &[])
        .findings
        .into_iter()
        .map(|finding| (finding.cause, finding.nodes.join(" ")))
        .collect()
}

#[test]
fn tolerance_counts_the_voters_that_work() {
    let tolerated = |survey: &Survey| diagnose(survey, &[]).failures_tolerated;
    assert_eq!([1, 2, 3, 4, 5].map(|size| tolerated(&healthy(size))), [0, 0, 1, 1, 2].map(Some));
    let mut survey = healthy(5);
    survey.facts[4].fsync_stalled_ms = 9000;
    assert_eq!(tolerated(&survey), Some(1));
    survey.facts[0].members[3].lag_ms = 9000;
    assert_eq!(tolerated(&survey), Some(0));
    assert_eq!(tolerated(&Survey::default()), None);
}

#[test]
fn memory_counts_against_the_container_or_the_machine_but_without_the_page_cache() {
    const MIB: u64 = 1 << 20;
    let verdict = |anonymous: Option<u64>, limit: Option<u64>, available: u64| {
        let mut survey = healthy(3);
        survey.facts[0] = Facts {
            resident_bytes: Some(125 * MIB),
            anonymous_bytes: anonymous.map(|mib| mib * MIB),
            memory_limit_bytes: limit.map(|mib| mib * MIB),
            machine_available_bytes: Some(available * MIB),
            ..survey.facts[0].clone()
        };
        diagnose(&survey, &[]).findings.pop().map(|finding| (finding.severity, finding.evidence))
    };
    let finding = |severity, evidence: &str| Some((severity, evidence.to_owned()));

    assert_eq!(verdict(Some(90), Some(128), 4000), None);
    assert_eq!(
        verdict(Some(105), Some(128), 4000),
        finding(Severity::Warning, "It uses 110 MB, and is killed at 134 MB.")
    );
    assert_eq!(verdict(Some(105), None, 4000), None);
    for limit in [None, Some(1024)] {
        let evidence = "It uses 110 MB, and its machine has only 10 MB left.";
        assert_eq!(verdict(Some(105), limit, 10), finding(Severity::Serious, evidence));
    }
    assert!(verdict(None, Some(128), 4000).is_some(), "macOS");
}

#[test]
fn partitioned_followers_cannot_replace_the_leader_of_three() {
    for (size, tolerated) in [(3, 0), (5, 2)] {
        let mut survey = healthy(size);
        survey.facts[1].members[2].silent = true;
        assert_eq!(diagnose(&survey, &[]).failures_tolerated, Some(tolerated));
    }
}

#[test]
fn slow_disks_are_not_blamed_on_the_network() {
    let mut survey = healthy(3);
    survey.facts[0].writes = takes(410.0);
    for i in [1, 2] {
        survey.facts[i].fsync = takes(400.0);
        survey.facts[0].members[i].replication = takes(790.0);
    }
    assert_eq!(found(&survey), [(Cause::SlowDisk, "node-2 node-3".to_owned())]);
    assert_eq!(
        diagnose(&survey, &[]).findings[0].evidence,
        "Writes take 410 ms. An fsync takes 400 ms on node-2 and 400 ms on node-3."
    );

    survey.facts.iter_mut().for_each(|facts| facts.fsync = takes(1.0));
    assert_eq!(found(&survey), [(Cause::SlowLink, "node-1".to_owned())]);
}

#[test]
fn a_single_slow_fsync_is_no_finding() {
    let mut survey = healthy(3);
    survey.facts[1].fsync = Some(Latency { count: 1, ms: 900.0 });
    assert_eq!(found(&survey), []);
}

#[test]
fn a_member_is_down_only_if_the_others_cannot_reach_it_either() {
    let mut survey = healthy(3);
    survey.facts.pop();
    assert_eq!(found(&survey), [(Cause::NotExamined, "node-3".to_owned())]);
    assert_eq!(diagnose(&survey, &[]).failures_tolerated, Some(1));
    survey.facts[0].members[2].silent = true;
    assert_eq!(found(&survey), [(Cause::MemberDown, "node-3".to_owned())]);
}

#[test]
fn an_older_member_is_named_and_still_counts() {
    let mut survey = healthy(3);
    survey.facts[2].version = "0.3.0".to_owned();
    survey.facts[0].members[2].version = Some("0.3.0".to_owned());
    assert_eq!(found(&survey), [(Cause::Versions, "node-3".to_owned())]);
    assert_eq!(diagnose(&survey, &[]).failures_tolerated, Some(1));
}

#[test]
fn a_cut_between_followers_is_only_a_warning() {
    let mut survey = healthy(3);
    survey.facts[1].members[2].silent = true;
    let report = diagnose(&survey, &[]);
    let [finding] = &report.findings[..] else { panic!("{report:?}") };
    assert_eq!(
        (finding.severity, finding.title.as_str()),
        (Severity::Warning, "node-3 is cut off from node-2.")
    );
    assert_eq!(finding.command, "ping -c 5 host-2");
}

#[test]
fn a_restart_changes_the_advice_for_a_silent_link_but_not_the_verdict() {
    let mut survey = healthy(3);
    survey.facts[0].members[2].silent = true;
    let mut first_with = |node: usize, back_for_ms| {
        survey.facts[node].back_for_ms = Some(back_for_ms);
        let finding = diagnose(&survey, &[]).findings.remove(0);
        assert_eq!((finding.severity, finding.cause), (Severity::Serious, Cause::CutLink));
        finding.advice
    };
    assert!(first_with(1, 0).contains("firewall"), "node-2 is no end of this link");
    for end in [0, 2] {
        assert_eq!(first_with(end, 3000), "Ask again in ten seconds.");
        assert!(first_with(end, 9000).contains("firewall"));
    }
}

#[test]
fn a_node_without_facts_is_not_said_to_run() {
    let mut survey = healthy(3);
    survey.facts[2].members[0].silent = true;
    survey.facts.remove(0);
    let report = diagnose(&survey, &[]);
    let cut = report.findings.iter().find(|finding| finding.cause == Cause::CutLink).expect("a finding");
    assert!(cut.evidence.starts_with("No facts came from node-1,"), "{cut:?}");
}

#[test]
fn a_node_of_another_cluster_is_left_out() {
    let mut survey = healthy(3);
    let foreign = Facts { cluster_id: Some("other".to_owned()), term: 9, ..healthy(1).facts.remove(0) };
    survey.facts.extend([foreign, survey.facts[1].clone()]);
    assert_eq!(found(&survey), [(Cause::Conflict, "node-1".to_owned())]);
    assert_eq!(diagnose(&survey, &[]).failures_tolerated, Some(1));
}

#[test]
fn slow_requests_without_a_known_cause_are_reported() {
    let mut survey = healthy(3);
    survey.facts[2].reads = takes(800.0);
    assert_eq!(found(&survey), [(Cause::SlowRequests, String::new())]);

    // Requests that time out have no latency.
    (survey.facts[2].reads, survey.facts[2].timeouts) = (None, 7);
    assert!(diagnose(&survey, &[]).findings[0].evidence.starts_with("7 requests timed out"));
}

#[test]
fn a_command_has_the_flags_of_the_client_as_words() {
    let mut survey = healthy(3);
    survey.facts[0].fsync = takes(300.0);
    let report = diagnose(&survey, &["--cacert".to_owned(), "my ca;.crt".to_owned()]);
    assert_eq!(report.findings[0].command, "bellwether leader move node-2 --cacert 'my ca;.crt'");
}

#[test]
fn a_client_is_heavy_by_its_share_of_all_nodes_and_serious_by_its_effect() {
    let mut survey = healthy(3);
    for facts in &mut survey.facts {
        (facts.requests_per_second, facts.reads) = (400.0, Some(Latency { count: 4000, ms: 1.0 }));
        facts.busiest_client =
            Some(Client { address: facts.node_id.clone(), user: None, requests_per_second: 400.0 });
    }
    assert_eq!(found(&survey), []);

    survey.facts[1].busiest_client = survey.facts[0].busiest_client.clone();
    assert_eq!(found(&survey), [(Cause::HeavyClient, "node-1 node-2".to_owned())]);
    assert_eq!(diagnose(&survey, &[]).findings[0].severity, Severity::Note);
    survey.facts[1].serving_delay_ms = 300.0;
    let worst = &diagnose(&survey, &[]).findings[0];
    assert_eq!((worst.cause, worst.severity), (Cause::HeavyClient, Severity::Serious));
}

#[test]
fn a_starved_node_is_not_proposed_as_the_leader() {
    let mut survey = healthy(3);
    survey.facts[..2].iter_mut().for_each(|facts| facts.core_delay_ms = 90.0);
    // A write waits for the leader's CPU four times, and a transfer is advised only if it shortens that.
    survey.facts[0].writes = takes(360.0);
    assert_eq!(diagnose(&survey, &[]).findings[0].command, "bellwether leader move node-3");
    survey.facts[2].core_delay_ms = 90.0;
    assert_eq!(diagnose(&survey, &[]).findings[0].command, "bellwether status --watch");
}

#[test]
fn a_failed_probe_is_a_finding_without_any_known_cause() {
    let mut survey = healthy(3);
    assert_eq!(diagnose(&survey, &[]).verdict, Verdict::Healthy);
    let commit = Some(Attempt { ms: 2000.0, error: Some("no answer".to_owned()) });
    survey.facts[0].probe = Some(Probe { commit, read: None });
    assert_eq!(found(&survey), [(Cause::WritesFail, String::new())]);
    assert_eq!(diagnose(&survey, &[]).verdict, Verdict::Unavailable);

    // The cause comes first, although it would be only a warning by itself.
    survey.facts[1].fsync = takes(60.0);
    assert_eq!(found(&survey)[0], (Cause::SlowDisk, "node-2".to_owned()));
}

#[test]
fn the_leader_is_not_moved_to_a_place_that_is_slower() {
    let mut survey = healthy(3);
    (survey.facts[0].fsync, survey.facts[0].writes) = (takes(100.0), takes(105.0));
    for (from, to) in [(0, 2), (1, 2), (2, 0), (2, 1)] {
        survey.facts[from].members[to].round_trip_ms = Some(150.0);
    }
    assert_eq!(found(&survey), [(Cause::SlowDisk, "node-1".to_owned())]);
    assert_eq!(diagnose(&survey, &[]).findings[0].command, "bellwether status --watch");
}

#[test]
fn late_pings_are_lost_packets_unless_the_cpu_explains_them() {
    let mut survey = healthy(3);
    for other in [0, 1] {
        (survey.facts[other].members[2].late_pings, survey.facts[2].members[other].late_pings) = (6, 6);
    }
    assert_eq!(found(&survey), []);
    survey.facts[2].retransmitted_share = Some(0.1);
    assert_eq!(found(&survey), [(Cause::PacketLoss, "node-3".to_owned())]);
    survey.facts[2].late_timers = 5;
    assert_eq!(found(&survey), []);
    survey.facts[2].late_timers = 0;
    survey.facts[2].pauses = Some(Episodes { count: 1, recent: 1, ..Episodes::default() });
    assert_eq!(found(&survey), []);
}

#[test]
fn one_power_failure_is_no_crash_loop() {
    let mut survey = healthy(3);
    survey.facts.iter_mut().for_each(|facts| facts.crashes = vec![5]);
    assert_eq!(found(&survey), []);
    survey.facts[1].crashes = vec![20, 15, 10, 5];
    assert_eq!(found(&survey), [(Cause::Restarts, "node-2".to_owned())]);
}

#[test]
fn a_node_that_has_restarted_once_does_not_keep_restarting() {
    let mut survey = healthy(3);
    survey.facts[0].crashes = vec![5];
    survey.facts[1].crashes = vec![20, 10];
    assert_eq!(found(&survey), [(Cause::Restarts, "node-2".to_owned())]);

    // node-3 was restarted, and is now killed, as in the lessons on election policies.
    survey.facts.pop();
    survey.facts[1].crashes.clear();
    for facts in &mut survey.facts {
        let seen = &mut facts.members[2];
        (seen.restarts, seen.silent, seen.round_trip_ms) = (1, true, None);
    }
    assert_eq!(found(&survey), [(Cause::MemberDown, "node-3".to_owned())]);
    survey.facts[0].members[2].restarts = 2;
    assert_eq!(found(&survey), [(Cause::Restarts, "node-3".to_owned())]);
}

#[test]
fn clean_restarts_are_only_a_warning() {
    let mut survey = healthy(3);
    survey.facts[0].members[2].restarts = 3;
    let first = &diagnose(&survey, &[]).findings[0];
    assert_eq!((first.cause, first.severity), (Cause::Restarts, Severity::Warning));
}

#[test]
fn certificate_severity_depends_on_the_remaining_share_of_its_lifetime() {
    const HOUR: i64 = 3600;
    const DAY: i64 = 24 * HOUR;
    let severity_for = |certificates: &[(i64, i64)]| {
        let certificate = |&(expires_in_seconds, lifetime_seconds)| Certificate {
            expires_in_seconds,
            lifetime_seconds,
            ..Certificate::default()
        };
        let mut survey = healthy(1);
        survey.facts[0].certificates = certificates.iter().map(certificate).collect();
        diagnose(&survey, &[]).findings.first().map(|finding| finding.severity)
    };
    let (warning, serious) = (Some(Severity::Warning), Some(Severity::Serious));

    // Automatic issuers renew when a third is left.
    assert_eq!(
        [24, 8, 5, 2, -1].map(|hours| severity_for(&[(hours * HOUR, DAY)])),
        [None, None, warning, serious, serious]
    );
    assert_eq!([31, 29, 6].map(|days| severity_for(&[(days * DAY, 365 * DAY)])), [None, warning, serious]);
    // A fresh certificate that ends sooner does not hide its CA.
    assert_eq!(severity_for(&[(DAY, DAY), (5 * DAY, 3650 * DAY)]), serious);
}

#[test]
fn an_unusable_endpoint_is_a_finding_unless_its_node_has_one() {
    let mut survey = healthy(3);
    survey.facts[0].members[2].url = "http://host-3:4000".to_owned();
    let unusable =
        |url: &str| vec![Unanswered { url: url.to_owned(), why: "refused".to_owned(), has_expired: false }];
    for (url, node) in [("http://host-3:4000", "node-3"), ("http://tunnel:1", "")] {
        let mut survey = Survey { unusable: unusable(url), ..survey.clone() };
        assert_eq!(found(&survey), [(Cause::Endpoint, node.to_owned())]);

        survey.facts.pop();
        survey.facts[0].members[2].silent = true;
        assert_eq!(found(&survey), [(Cause::MemberDown, "node-3".to_owned())]);
    }
}

/// Each pair is the served and the failed responses of one second.
fn responses(seconds: &[(u64, u64)]) -> Vec<Responses> {
    seconds.iter().map(|&(served, failed)| Responses { served, failed, ..Responses::default() }).collect()
}

#[test]
fn failed_responses_are_a_finding_if_they_last() {
    let severity_for = |seconds: &[(u64, u64)]| {
        let mut survey = healthy(3);
        survey.facts[1].responses = responses(seconds);
        let first = diagnose(&survey, &[]).findings.into_iter().next()?;
        assert_eq!((first.cause, first.nodes), (Cause::RequestsFail, vec!["node-2".to_owned()]));
        Some(first.severity)
    };
    let (calm, idle) = ((50, 0), (0, 0));
    assert_eq!(severity_for(&[calm, calm, (1, 9), (1, 9), (1, 9)]), Some(Severity::Serious));
    assert_eq!(
        severity_for(&[(0, 1), idle, idle, idle, idle, (0, 1), idle, idle, idle]),
        Some(Severity::Serious)
    );
    assert_eq!(severity_for(&[(900, 2); 10]), Some(Severity::Warning), "one client among many");
    assert_eq!(severity_for(&[calm, (0, 500), (20, 100), calm]), None, "a burst");
    assert_eq!(severity_for(&[(0, 9), (0, 9), (0, 9), calm, calm, calm]), None, "it is over");
}

#[test]
fn rejected_tokens_degrade_the_cluster_only_if_they_are_most() {
    for (served, verdict) in [(1, Verdict::Degraded), (100, Verdict::Healthy)] {
        let mut survey = healthy(3);
        survey.facts[2].responses = vec![Responses { served, rejected: 5, ..Responses::default() }; 5];
        assert_eq!(found(&survey), [(Cause::Logins, "node-3".to_owned())]);
        assert_eq!(diagnose(&survey, &[]).verdict, verdict);
    }
}

#[test]
fn client_errors_degrade_the_cluster_only_if_they_last_and_are_most() {
    for (served, seconds, severity) in
        [(1, 8, Some(Severity::Warning)), (100, 8, Some(Severity::Note)), (0, 4, None)]
    {
        let mut survey = healthy(3);
        survey.facts[2].responses =
            vec![Responses { served, client_errors: 5, ..Responses::default() }; seconds];
        survey.facts[2].last_client_error = Some(crate::facts::ClientError { status: 403, address: None });
        let first = diagnose(&survey, &[]).findings.into_iter().next();
        assert_eq!(first.map(|it| (it.cause, it.severity)), severity.map(|it| (Cause::ClientErrors, it)));
    }
}

#[test]
fn a_pod_names_the_api_that_it_lacks_and_the_size_that_restores_the_quorum() {
    let set =
        crate::StatefulSet { name: "kv".to_owned(), namespace: "shop".to_owned(), ..Default::default() };
    let mut survey = healthy(3);
    survey.facts[1].stateful_set =
        Some(crate::StatefulSet { api_error: Some("429".to_owned()), ..set.clone() });
    assert_eq!(found(&survey), [(Cause::KubernetesApi, "node-2".to_owned())]);

    survey.facts.truncate(1);
    survey.facts[0].stateful_set = Some(crate::StatefulSet { needed_size: Some(3), ..set });
    survey.facts[0].leader_id = None;
    survey.facts[0].members[1..].iter_mut().for_each(|member| member.silent = true);
    let first = diagnose(&survey, &[]).findings.remove(0);
    assert_eq!(first.command, "kubectl scale statefulset kv --replicas 3 --namespace shop");
}

#[test]
fn failures_that_ended_with_an_election_have_a_known_cause() {
    let mut survey = healthy(3);
    survey.facts[0].failures =
        Some(Episodes { count: 50, recent: 50, recent_seconds: 20, ago_seconds: 3, worst_ms: 1.0 });
    let mut first_with = |leader_known_seconds| {
        survey.facts[0].leader_known_seconds = Some(leader_known_seconds);
        let first = diagnose(&survey, &[]).findings.remove(0);
        (first.severity, first.advice.starts_with("No rule knows"))
    };
    assert_eq!(first_with(3), (Severity::Warning, false));
    assert_eq!(first_with(15), (Severity::Serious, true));
}

#[test]
fn a_member_is_warned_while_a_snapshot_still_fits() {
    for (size, free_mib, is_warned) in [(3, 1500, false), (3, 1200, true), (1, 1200, false)] {
        let mut survey = healthy(size);
        let facts = &mut survey.facts[0];
        (facts.store_bytes, facts.disk_bytes) = (1000 << 20, Some(1400 << 20));
        facts.free_disk_bytes = Some(free_mib << 20);

        let findings = diagnose(&survey, &[]).findings;
        let warns = |it: &Finding| it.cause == Cause::DiskSpace && it.evidence.contains("for a snapshot");
        assert_eq!(findings.iter().any(warns), is_warned, "{size} nodes, {free_mib} MiB");
    }
}

/// Otherwise an operator would delete keys in vain.
#[test]
fn a_disk_that_other_files_fill_shows_how_little_the_keys_take() {
    let mut survey = healthy(1);
    survey.facts[0].store_bytes = 6_000_000;
    survey.facts[0].free_disk_bytes = Some(14_000_000);

    let findings = diagnose(&survey, &[]).findings;
    let finding = findings.iter().find(|it| it.cause == Cause::DiskSpace).expect("a finding");
    assert!(finding.evidence.contains("their history take 6"), "{}", finding.evidence);
    assert!(finding.advice.starts_with("Remove other files"), "{}", finding.advice);
}
