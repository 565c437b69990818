//! Responds to the token challenge of a host to which a registry redirects, such as a vanity domain for Docker Hub.
//!
//! The tokens are anonymous: credentials belong to the registry in the image's name.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::header::HeaderValue;
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};

use crate::authorizer::Authorizer;
use crate::credentials::Auth;
use crate::fault::Fault;
use crate::response::challenges_in;
use crate::retry;

/// The maximum number of challenges for one request. A token may have expired, and a target may redirect again.
const MAX_CHALLENGES: usize = 4;

/// The tokens of a repository's redirect targets.
pub(crate) struct RedirectTargets {
    /// The repository's name at the registry.
    name: String,
    retry_budget: Duration,
    /// By origin and repository.
    authorizers: Mutex<HashMap<String, Arc<Authorizer>>>,
}

impl RedirectTargets {
    pub(crate) fn new(name: &str, retry_budget: Duration) -> Self {
        Self { name: name.to_owned(), retry_budget, authorizers: Mutex::default() }
    }

    /// Repeats a request with a token, at the target that has sent `response`. Returns the last response, which may
    /// still be a refusal.
    pub(crate) async fn authenticate(
        &self,
        client: &Client,
        mut response: Response,
        request: impl Fn(Url, Option<&HeaderValue>) -> RequestBuilder,
    ) -> Result<Response, Fault> {
        let mut sent: Option<(Url, Option<HeaderValue>)> = None;
        for _ in 0..MAX_CHALLENGES {
            if response.status() != StatusCode::UNAUTHORIZED {
                break;
            }
            let url = response.url().clone();
            let authorizer = self.authorizer(&url);
            let refused = sent.filter(|(to, _)| to.origin() == url.origin()).and_then(|(_, header)| header);
            match authorizer.respond_to(client, &challenges_in(&response), refused.as_ref()).await {
                // This fault would advise credentials, which the target never receives.
                Err(Fault::Unauthorized) => break,
                responded => responded?,
            }
            let header = authorizer.header().await;
            response = retry::send(|| request(url.clone(), header.as_ref()), self.retry_budget, "it").await?;
            sent = Some((url, header));
        }
        Ok(response)
    }

    fn authorizer(&self, url: &Url) -> Arc<Authorizer> {
        let name = repository_in(url.path()).unwrap_or(&self.name);
        let key = format!("{}/{name}", url.origin().ascii_serialization());
        let create = || Arc::new(Authorizer::new(Auth::Anonymous, name, self.retry_budget));
        Arc::clone(self.authorizers.lock().entry(key).or_insert_with(create))
    }
}

/// Returns the name in `/v2/NAME/manifests/TAG` or `/v2/NAME/blobs/DIGEST`.
fn repository_in(path: &str) -> Option<&str> {
    let (collection, _) = path.strip_prefix("/v2/")?.rsplit_once('/')?;
    collection.strip_suffix("/manifests").or_else(|| collection.strip_suffix("/blobs"))
}
