//! `create quota`: generates a ResourceQuota.

use serde_json::{Map, Value, json};

use super::Options;
use crate::error::Error;
use crate::session::Session;

/// Flags of `create quota`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Quota {
    /// Name of the quota
    name: String,
    /// The limits, for instance cpu=1,memory=1Gi,pods=2
    #[arg(long, value_name = "RESOURCE=QUANTITY,…", value_delimiter = ',')]
    hard: Vec<String>,
    /// Count only the objects that are in all of these scopes, for instance BestEffort
    #[arg(long, value_name = "SCOPE,…", value_delimiter = ',')]
    scopes: Vec<String>,
    #[command(flatten)]
    options: Options,
}

impl Quota {
    pub(super) async fn create(&self, session: &Session) -> Result<(), Error> {
        self.options.create(session, self.object()?).await
    }

    fn object(&self) -> Result<Value, Error> {
        let mut quota =
            json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": self.name}, "spec": {}});
        let mut hard = Map::new();
        for pair in &self.hard {
            let (name, amount) = pair.split_once('=').ok_or_else(|| {
                Error::plain(format!("invalid --hard {pair:?}: write RESOURCE=QUANTITY, for instance pods=2"))
            })?;
            hard.insert(name.to_owned(), amount.into());
        }
        if !hard.is_empty() {
            quota["spec"]["hard"] = hard.into();
        }
        if !self.scopes.is_empty() {
            quota["spec"]["scopes"] = json!(self.scopes);
        }
        Ok(quota)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        quota: Quota,
    }

    fn object(args: &[&str]) -> Result<Value, Error> {
        Line::parse_from([&["quota"], args].concat()).quota.object()
    }

    #[test]
    fn builds_quota_from_flags() {
        let quota = object(&["small", "--hard=cpu=1,pods=2", "--scopes=NotBestEffort"]).expect("a quota");
        assert_eq!(quota["spec"], json!({"hard": {"cpu": "1", "pods": "2"}, "scopes": ["NotBestEffort"]}));
        assert_eq!(object(&["empty"]).expect("a quota")["spec"], json!({}));
        let error = object(&["small", "--hard=pods"]).expect_err("no amount").to_string();
        assert_eq!(error, "error: invalid --hard \"pods\": write RESOURCE=QUANTITY, for instance pods=2");
    }
}
