//! Divides a run into parts of about equal duration.

use std::str::FromStr;

/// The most shards. Each one builds all tests, so more would gain nothing.
const MAX_COUNT: usize = 1000;

/// One of the parts, written as `K/N`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shard {
    /// Counts from 1.
    number: usize,
    count: usize,
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (number, count) = text.split_once('/')?;
            Some(Self { number: number.parse().ok()?, count: count.parse().ok()? })
        };
        parse()
            .filter(|shard| (1..=shard.count).contains(&shard.number) && shard.count <= MAX_COUNT)
            .ok_or_else(|| format!("use K/N, such as 3/40, with K from 1 to N and N at most {MAX_COUNT}"))
    }
}

impl Shard {
    /// Returns this shard's items, in their order. The longest item goes to the shortest shard, and so on.
    pub(super) fn select<T>(self, items: Vec<T>, seconds: impl Fn(&T) -> f64) -> Vec<T> {
        let mut costs: Vec<_> = items.iter().map(seconds).enumerate().collect();
        costs.sort_by(|(_, a), (_, b)| b.total_cmp(a));
        let mut totals = vec![0.0_f64; self.count];
        let mut is_selected = vec![false; items.len()];
        for (item, cost) in costs {
            let shortest = (0..self.count).min_by(|a, b| totals[*a].total_cmp(&totals[*b])).unwrap_or(0);
            totals[shortest] += cost;
            is_selected[item] = shortest + 1 == self.number;
        }
        items
            .into_iter()
            .zip(is_selected)
            .filter_map(|(item, is_selected)| is_selected.then_some(item))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_is_in_one_shard_and_the_shards_are_balanced() {
        let select =
            |shard: &str| shard.parse::<Shard>().unwrap().select(vec![1, 9, 3, 4, 5, 6], |it| f64::from(*it));
        assert_eq!(["1/3", "2/3", "3/3"].map(select), [[1, 9], [3, 6], [4, 5]]);
        assert!(select("7/7").is_empty());
    }

    #[test]
    fn invalid_shards_are_rejected() {
        for text in ["", "3", "0/3", "4/3", "1/0", "a/b", "1/2/3", "1/1001"] {
            assert!(text.parse::<Shard>().is_err(), "{text}");
        }
    }
}
