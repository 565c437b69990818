//! `explain`: documents the fields of a kind, from the server's OpenAPI document.

use crate::api::Url;
use crate::error::Error;
use crate::explain::{Document, ExplainQuery};
use crate::resource::{self, Resource};
use crate::session::Session;

/// Flags of `explain`.
#[derive(Clone, Debug, clap::Args)]
pub struct Explain {
    /// A kind, or a field of one: sts.spec.updateStrategy
    #[arg(value_name = "KIND[.FIELD…]")]
    what: String,
    /// List the names of all nested fields, without descriptions
    #[arg(long)]
    recursive: bool,
    /// Describe the kind in this version: autoscaling/v1
    #[arg(long, value_name = "GROUP/VERSION")]
    api_version: Option<String>,
}

impl Explain {
    pub(crate) async fn run(&self, session: &Session) -> Result<(), Error> {
        let (resource, fields) = self.split(session).await?;
        let api_version = self.api_version.clone().unwrap_or_else(|| resource.api_version());
        let group_path = if api_version.contains('/') { "apis" } else { "api" };
        let found = session.api.find(&Url::new(format!("/openapi/v3/{group_path}/{api_version}"))).await?;
        let document = found.ok_or_else(|| {
            Error::plain(format!("the server has no {api_version}: see api-versions for what it has"))
        })?;
        let (group, version) = api_version.split_once('/').unwrap_or(("", &api_version));
        let wanted = ExplainQuery { group, version, kind: &resource.kind, fields: &fields };
        session.print(Document::new(&document).explain(&wanted, self.recursive)?)
    }

    /// Splits the argument into a resource and a field path. Dots can also be part of a group (`statefulsets.apps`), so
    /// the longest matching resource wins.
    async fn split(&self, session: &Session) -> Result<(Resource, Vec<String>), Error> {
        let all = resource::discover(&session.api).await?;
        let segments: Vec<&str> = self.what.split('.').collect();
        for length in (1..=segments.len()).rev() {
            let word = segments[..length].join(".");
            if let Some(found) = all.iter().find(|resource| resource.matches_name(&word)) {
                return Ok((
                    found.clone(),
                    segments[length..].iter().map(|word| (*word).to_owned()).collect(),
                ));
            }
        }
        Err(resource::unknown_resource_type(&all, segments[0]))
    }
}
