use super::{Bug, Simulation};

const SEEDS: u64 = 1000;

fn runs(bug: Option<Bug>) -> impl Iterator<Item = Simulation> {
    (0..SEEDS).map(move |seed| {
        let mut sim = Simulation { bug, ..Simulation::new(seed) };
        sim.run_with_random_faults();
        sim
    })
}

#[test]
fn pod_and_successor_never_overlap() {
    let mut failovers = 0;
    for (seed, sim) in runs(None).enumerate() {
        assert_eq!(sim.check(), Ok(()), "seed {seed}");
        failovers += u64::from(sim.marked_at.is_some());
    }
    assert!(failovers > SEEDS / 2, "only {failovers} runs started a successor");
}

#[test]
fn breaking_a_rule_causes_an_overlap() {
    for bug in [
        Bug::LeaderIgnoresWitnesses,
        Bug::MinorityExtends,
        Bug::ExtendsAfterDeadline,
        Bug::RestartForgetsContacts,
    ] {
        assert!(runs(Some(bug)).any(|sim| sim.check().is_err()), "{bug:?}");
    }
}

#[test]
fn with_one_server_lost_a_pod_survives_an_outage_and_still_fails_over() {
    for seed in 0..20 {
        let mut sim = Simulation::new(seed);
        sim.run(2);
        (sim.servers[0].reaches_node, sim.servers[0].reaches_leader) = (false, false);
        sim.node_reaches_api = false;
        for leader in [None, Some(1)] {
            sim.elect(leader);
            sim.run(50);
            assert!(sim.runs_until() > sim.now && sim.marked_at.is_none(), "seed {seed}");
        }
        sim.servers[1].reaches_node = false;
        sim.run(13);
        assert!(sim.marked_at.is_some(), "seed {seed}");
        assert_eq!(sim.check(), Ok(()), "seed {seed}");
    }
}
