//! Flags that say when memory and disk are short, by kubelet's names.

use anyhow::{Result, bail};
use jiff::SignedDuration;
use node::PressureConfig;
use planner::node_pressure::{DEFAULT_THRESHOLDS, ImageGcPolicy, Thresholds};

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Pressure {
    /// Evict pods when less memory or disk than this is left; empty for never
    #[arg(long, value_name = "SIGNAL<AMOUNT,…", default_value = DEFAULT_THRESHOLDS)]
    eviction_hard: Thresholds,
    /// How long the node keeps reporting pressure after it has ended
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = cli::parse_duration)]
    eviction_pressure_transition_period: SignedDuration,
    /// Remove unused images when the disk is fuller than this, in percent; 100 for never
    #[arg(long, value_name = "PERCENT", default_value_t = ImageGcPolicy::default().high, value_parser = percent())]
    image_gc_high_threshold: u8,
    /// Remove unused images until the disk is this full, in percent
    #[arg(long, value_name = "PERCENT", default_value_t = ImageGcPolicy::default().low, value_parser = percent())]
    image_gc_low_threshold: u8,
}

fn percent() -> clap::builder::RangedI64ValueParser<u8> {
    clap::value_parser!(u8).range(0..=100)
}

impl Pressure {
    /// What can be seen to be wrong before anything is made.
    pub(crate) fn check(&self) -> Result<()> {
        let (high, low) = (self.image_gc_high_threshold, self.image_gc_low_threshold);
        if low > high {
            bail!(
                "--image-gc-low-threshold is {low}: it must not be above --image-gc-high-threshold, {high}"
            );
        }
        Ok(())
    }

    pub(crate) fn config(&self) -> PressureConfig {
        PressureConfig {
            thresholds: self.eviction_hard.clone(),
            transition_period: self.eviction_pressure_transition_period,
            image_gc: ImageGcPolicy { high: self.image_gc_high_threshold, low: self.image_gc_low_threshold },
        }
    }
}
