//! Plays sequences of events: a given one, all within some bounds, or random ones.

use std::collections::BTreeMap;
use std::fmt::Write;

use apimachinery::inject::Random;

use crate::checks::Violation;
use crate::events::Event;
use crate::site::{Layout, Site, Step};

/// The number of violations of one rule that a failed search prints.
const MAX_EXAMPLES: usize = 3;

/// An entry of a sequence. A failure prints them, so that it can be pasted into a scenario.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Entry {
    Do(Event),
    /// Lets the cluster run until it has taken this step.
    Until(Step),
    /// Lets the cluster come to rest, and tries the ways out.
    Rest,
}

/// Plays a sequence, and adds a line for each event and step to the log.
fn replay(site: &mut Site, entries: &[Entry], log: &mut String) -> Result<(), Violation> {
    for entry in entries {
        let goal = match entry {
            Entry::Do(event) => {
                write!(log, "\n    {} {event:?}:", site.clock.now).expect("a string");
                site.apply(*event)?;
                continue;
            }
            Entry::Until(step) => Some(*step),
            Entry::Rest => None,
        };
        loop {
            let Some(step) = site.next_step()? else {
                assert!(goal.is_none(), "the cluster is at rest without {goal:?}:{log}");
                site.check_ways_out()?;
                break;
            };
            write!(log, " {} {step:?},", site.clock.now).expect("a string");
            if Some(step) == goal {
                break;
            }
        }
    }
    Ok(())
}

fn describe(layout: Layout, entries: &[Entry], violation: &Violation) -> String {
    let mut log = String::new();
    Site::new(layout).and_then(|mut site| replay(&mut site, entries, &mut log)).ok();
    format!("violates {:?}: {}\n  {layout:?}: {entries:?}{log}\n", violation.rule, violation.message)
}

/// Plays a sequence, which must violate no rule.
#[track_caller]
pub(crate) fn play(layout: Layout, entries: &[Entry]) -> Site {
    let played =
        Site::new(layout).and_then(|mut site| replay(&mut site, entries, &mut String::new()).map(|()| site));
    played.unwrap_or_else(|violation| panic!("{}", describe(layout, entries, &violation)))
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) events: usize,
    /// The number of those events that may follow any step or event, instead of waiting for the cluster to rest.
    pub(crate) interruptions: usize,
}

#[derive(Default)]
struct Search {
    path: Vec<Entry>,
    sequences: usize,
    /// The shortest sequence for each violation.
    failures: BTreeMap<Violation, Vec<Entry>>,
}

impl Search {
    fn visit(&mut self, site: &Site, bounds: Bounds) {
        if bounds.events == 0 {
            return;
        }
        let length = self.path.len();
        for event in site.possible_events() {
            self.sequences += 1;
            self.path.push(Entry::Do(event));
            if let Err(violation) =
                self.follow(site.clone(), event, Bounds { events: bounds.events - 1, ..bounds })
            {
                self.path.push(Entry::Rest);
                self.record(violation);
            }
            self.path.truncate(length);
        }
    }

    fn record(&mut self, violation: Violation) {
        let known = self.failures.entry(violation).or_insert_with(|| self.path.clone());
        if self.path.len() < known.len() {
            known.clone_from(&self.path);
        }
    }

    /// Applies an event, and continues the search wherever another may follow.
    fn follow(&mut self, mut site: Site, event: Event, bounds: Bounds) -> Result<(), Violation> {
        site.apply(event)?;
        let length = self.path.len();
        let mut steps = Vec::new();
        loop {
            if bounds.events > 0 && bounds.interruptions > 0 {
                let repetitions = steps.iter().filter(|step| Some(*step) == steps.last());
                self.path.extend(repetitions.copied().map(Entry::Until));
                self.visit(&site, Bounds { interruptions: bounds.interruptions - 1, ..bounds });
                self.path.truncate(length);
            }
            let Some(step) = site.next_step()? else { break };
            steps.push(step);
        }
        site.check_ways_out()?;
        self.path.push(Entry::Rest);
        self.visit(&site, bounds);
        Ok(())
    }

    /// Plays random events, of which about half interrupt the previous one.
    fn wander(&mut self, mut site: Site, random: &Random, events: usize) -> Result<(), Violation> {
        let pick = |count: usize| usize::try_from(random.below(count as u64)).expect("a small number");
        for _ in 0..events {
            let mut possible = site.possible_events();
            // Otherwise most machines would soon be stopped or separated, and stay so.
            possible.retain(|event| {
                matches!(event, Event::Boot(_) | Event::Heal(..) | Event::TakeOver(_) | Event::Move(_))
                    || pick(4) == 0
            });
            let Some(&event) = possible.get(pick(possible.len().max(1))) else { continue };
            self.path.push(Entry::Do(event));
            site.apply(event)?;
            let length = self.path.len();
            let limit = if pick(2) == 0 { pick(20) } else { usize::MAX };
            for _ in 0..limit {
                let Some(step) = site.next_step()? else {
                    self.path.truncate(length);
                    site.check_ways_out()?;
                    self.path.push(Entry::Rest);
                    break;
                };
                self.path.push(Entry::Until(step));
            }
        }
        site.settle()?;
        site.check_ways_out()
    }

    #[track_caller]
    fn finish(&self, layout: Layout) {
        let mut failures = Vec::from_iter(&self.failures);
        failures.sort_by_key(|(violation, path)| (violation.rule, path.len()));
        let examples =
            failures.chunk_by(|a, b| a.0.rule == b.0.rule).flat_map(|all| all.iter().take(MAX_EXAMPLES));
        let report: String = examples.map(|(violation, path)| describe(layout, path, violation)).collect();
        assert!(report.is_empty(), "{} sequences:\n{report}", self.sequences);
    }
}

/// Plays every sequence within the bounds.
#[track_caller]
pub(crate) fn search(layout: Layout, bounds: Bounds) {
    let mut search = Search::default();
    search.visit(&play(layout, &[]), bounds);
    search.finish(layout);
    println!("{layout:?}, {bounds:?}: {} sequences", search.sequences);
}

/// Plays a random sequence of up to `events` for each seed.
#[track_caller]
pub(crate) fn wander(layout: Layout, seeds: u64, events: usize) {
    let start = play(layout, &[]);
    let mut search = Search::default();
    for seed in 0..seeds {
        search.sequences += 1;
        search.path.clear();
        if let Err(violation) = search.wander(start.clone(), &Random::seeded(seed), events) {
            search.path.push(Entry::Rest);
            search.record(violation);
        }
    }
    search.finish(layout);
}
