//! Predicts the next failure twice per alert delay, on a copy of the world and outside the evaluation of alerts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use explain::warnings::{Evaluator, Protection, Subject};
use jiff::Timestamp;
use risks::{Advice, Level, Report, Scope};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::context::Context;

const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a prediction is at least this multiple of its duration.
const IDLE_FACTOR: u32 = 20;

/// Keeps the evaluator's prediction current. Never returns.
pub(crate) async fn run(cx: &Context, evaluator: &Mutex<Evaluator>) {
    loop {
        let started = Instant::now();
        let world = cx.informers.snapshot();
        let predict = move || match risks::may_alert(&world) {
            true => risks::survey(&world, Scope::default(), Timestamp::now()),
            false => Report::default(),
        };
        let report = spawn_blocking(predict).await;
        match report {
            Ok(report) => evaluator.lock().await.set_protection(protection(&report)),
            Err(error) => tracing::error!("cannot predict risks: {error}"),
        }
        sleep((cx.config.delay / 2).max(MIN_INTERVAL).max(started.elapsed() * IDLE_FACTOR)).await;
    }
}

fn protection(report: &Report) -> BTreeMap<Subject, Protection> {
    let broken = report.worst(Level::Alert).into_iter().map(|risk| {
        let outcome = vec![
            format!("data lost: {}", risk.data_loss.text),
            format!("back in service: {}", risk.recovery.text),
        ];
        let advice = risk.advice.as_ref().map(Advice::to_string);
        (&risk.subject, Protection::Broken { loss: risk.loss.clone(), outcome, advice })
    });
    let all = broken.chain(report.degraded.iter().map(|subject| (subject, Protection::Degraded)));
    all.map(|(subject, state)| (Subject::new(&subject.kind, &subject.namespace, &subject.name), state))
        .collect()
}
