//! From what metrics ask for to what is done: windows in which the calmest recommendation counts, and how fast a target
//! may grow and shrink (`normalizeDesiredReplicas`, `normalizeDesiredReplicasWithBehaviors`).

use apimachinery::quantity::Quantity;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{
    HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerBehavior, HorizontalPodAutoscalerSpec,
};

use super::memory::Memory;
use super::reasons;
use super::usage::Tolerances;

/// For how long a target stays as large as it was recommended to be, unless the behaviour says otherwise
/// (`--horizontal-pod-autoscaler-downscale-stabilization`).
const DOWNSCALE_STABILIZATION: SignedDuration = SignedDuration::from_mins(5);
/// How far from the target the use may be without a change (`--horizontal-pod-autoscaler-tolerance`).
const TOLERANCE: f64 = 0.1;

/// What a limit or a window has made of a recommendation, and why.
pub(super) struct Limited {
    pub(super) replicas: i32,
    pub(super) reason: &'static str,
    pub(super) message: &'static str,
}

/// Between which numbers of pods, and from which one.
pub(super) struct Range {
    pub(super) least: i32,
    pub(super) most: i32,
    pub(super) current: i32,
}

/// How far the use may be from the target.
pub(super) fn tolerances(spec: &HorizontalPodAutoscalerSpec) -> Tolerances {
    let of = |rules: Option<&HPAScalingRules>| {
        let tolerance = rules.and_then(|rules| Quantity::parse(&rules.tolerance.as_ref()?.0).ok());
        // Finer than a thousandth is more than anybody measures.
        tolerance.map_or(TOLERANCE, |tolerance| tolerance.milli_value() as f64 / 1000.0)
    };
    let behavior = spec.behavior.as_ref();
    Tolerances {
        up: of(behavior.and_then(|behavior| behavior.scale_up.as_ref())),
        down: of(behavior.and_then(|behavior| behavior.scale_down.as_ref())),
    }
}

/// The calmest of the recommendations within the windows: nobody grows who was to be smaller a moment ago, and nobody
/// shrinks who was to be larger.
pub(super) fn stabilized(
    behavior: Option<&HorizontalPodAutoscalerBehavior>,
    memory: &Memory,
    (current, wanted): (i32, i32),
    now: Timestamp,
) -> Limited {
    let within = |window: SignedDuration| {
        let recommendations = memory.recommendations.iter();
        // A window's first moment belongs to it only where there is no behaviour.
        let recent = recommendations.filter(move |(at, _)| {
            let age = now.duration_since(*at);
            age < window || (behavior.is_none() && age == window)
        });
        recent.map(|(_, replicas)| *replicas).chain([wanted])
    };
    let window = |rules: Option<&HPAScalingRules>| {
        let seconds = rules.and_then(|rules| rules.stabilization_window_seconds);
        seconds.map(|seconds| SignedDuration::from_secs(seconds.into()))
    };
    let down = window(behavior.and_then(|behavior| behavior.scale_down.as_ref()));
    let highest = within(down.unwrap_or(DOWNSCALE_STABILIZATION)).max().unwrap_or(wanted);
    let Some(behavior) = behavior else {
        return Limited { replicas: highest, ..Limited::calmed(false) };
    };
    let up = window(behavior.scale_up.as_ref()).unwrap_or(SignedDuration::ZERO);
    let lowest = within(up).min().unwrap_or(wanted);
    Limited { replicas: current.max(lowest).min(highest), ..Limited::calmed(wanted >= current) }
}

impl Limited {
    fn calmed(grows: bool) -> Self {
        let (reason, message) = if grows {
            (
                reasons::SCALE_UP_STABILIZED,
                "recent recommendations were lower than current one, applying the lowest recent recommendation",
            )
        } else {
            (
                reasons::SCALE_DOWN_STABILIZED,
                "recent recommendations were higher than current one, applying the highest recent recommendation",
            )
        };
        Self { replicas: 0, reason, message }
    }

    fn too_many(replicas: i32) -> Self {
        let message = "the desired replica count is more than the maximum replica count";
        Self { replicas, reason: reasons::TOO_MANY_REPLICAS, message }
    }

    fn too_few(replicas: i32) -> Self {
        let message = "the desired replica count is less than the minimum replica count";
        Self { replicas, reason: reasons::TOO_FEW_REPLICAS, message }
    }

    fn too_fast(replicas: i32, grows: bool) -> Self {
        let (reason, message) = if grows {
            (
                reasons::SCALE_UP_LIMIT,
                "the desired replica count is increasing faster than the maximum scale rate",
            )
        } else {
            (
                reasons::SCALE_DOWN_LIMIT,
                "the desired replica count is decreasing faster than the maximum scale rate",
            )
        };
        Self { replicas, reason, message }
    }

    fn as_wanted(replicas: i32) -> Self {
        let message = "the desired count is within the acceptable range";
        Self { replicas, reason: reasons::DESIRED_WITHIN_RANGE, message }
    }
}

/// What may be done now of what is wanted.
pub(super) fn limited(
    behavior: Option<&HorizontalPodAutoscalerBehavior>,
    memory: &Memory,
    range: &Range,
    wanted: i32,
    now: Timestamp,
) -> Limited {
    let Range { least, most, current } = *range;
    let Some(behavior) = behavior else {
        // Not to be led astray by one wrong figure (kubernetes 32304).
        let fastest = current.saturating_mul(2).max(4);
        return match () {
            () if wanted < least => Limited::too_few(least),
            () if wanted > fastest && most > fastest => Limited::too_fast(fastest, true),
            () if wanted > most => Limited::too_many(most),
            () => Limited::as_wanted(wanted),
        };
    };
    let fastest = |rules: Option<&HPAScalingRules>, grows| {
        rules.map_or(current, |rules| fastest(rules, memory, current, grows, now))
    };
    if wanted > current {
        let fastest = fastest(behavior.scale_up.as_ref(), true).max(current);
        if wanted > most.min(fastest) {
            return if most > fastest { Limited::too_fast(fastest, true) } else { Limited::too_many(most) };
        }
    } else if wanted < current {
        let fastest = fastest(behavior.scale_down.as_ref(), false).min(current);
        if wanted < least.max(fastest) {
            return if least < fastest { Limited::too_fast(fastest, false) } else { Limited::too_few(least) };
        }
    }
    Limited::as_wanted(wanted)
}

/// How many pods the policies allow, given what was changed in their periods
/// (`calculateScaleUpLimitWithScalingRules`, `calculateScaleDownLimitWithBehaviors`).
fn fastest(rules: &HPAScalingRules, memory: &Memory, current: i32, grows: bool, now: Timestamp) -> i32 {
    let allowed = |policy: &HPAScalingPolicy| {
        let period = SignedDuration::from_secs(policy.period_seconds.into());
        let recent = memory.changes.iter().filter(|(at, _)| now.duration_since(*at) < period);
        let begun = recent.fold(current, |replicas, (_, change)| replicas.saturating_sub(*change));
        let share = f64::from(policy.value) / 100.0;
        match (policy.type_.as_str(), grows) {
            ("Percent", true) => (f64::from(begun) * (1.0 + share)).ceil() as i32,
            ("Percent", false) => (f64::from(begun) * (1.0 - share)) as i32,
            (_, true) => begun.saturating_add(policy.value),
            (_, false) => begun.saturating_sub(policy.value),
        }
    };
    let all = rules.policies.iter().flatten().map(allowed);
    // The policy that changes the most counts, or with `Min` the one that changes the least.
    let fastest = match rules.select_policy.as_deref() {
        Some("Disabled") => None,
        policy if grows != (policy == Some("Min")) => all.max(),
        _ => all.min(),
    };
    fastest.unwrap_or(current)
}
