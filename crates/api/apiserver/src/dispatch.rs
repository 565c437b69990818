//! Dispatches a routed and authorized request to its handler.

use std::borrow::Cow;
use std::panic::AssertUnwindSafe;

use apimachinery::status::Status;
use futures::FutureExt;
use http::Method;
use registry::{Subresource, reviews};

use crate::api::ApiServer;
use crate::endpoints::negotiate::ResponseShape;
use crate::endpoints::request::Request;
use crate::endpoints::respond::{self, ApiResponse};
use crate::endpoints::route::{self, Route, Target};
use crate::endpoints::timeout;
use crate::handlers;
use crate::joining::servers;
use crate::objects::rest::UpdateScope;
use crate::{audit, authn};
use crate::{discovery, openapi};

/// Bodies of at least this size are slow to parse and validate, so they are handled as blocking work.
const LARGE_BODY_BYTES: usize = 64 << 10;

impl ApiServer {
    /// Handles a request. Returns an error response if the handler fails or panics.
    pub(crate) async fn handle_request(&self, route: Route, request: Request) -> ApiResponse {
        let path = request.path.clone();
        let is_large = request.body.len() >= LARGE_BODY_BYTES;
        let limit = match timeout::from_request(&route, &request) {
            Ok(limit) => limit,
            Err(status) => return respond::error_response(&status),
        };
        let handler = std::pin::pin!(self.dispatch(route, request));
        let work = AssertUnwindSafe(timeout::enforce(limit, handler)).catch_unwind();
        match if is_large { self.blocking().run(work).await } else { work.await } {
            Ok(Ok(response)) => response,
            Ok(Err(status)) => respond::error_response(&status),
            Err(_) => {
                tracing::error!(path, "a handler panicked");
                if let Some(record) = audit::current() {
                    record.set_panicked();
                }
                respond::error_response(&Status::internal("the request handler panicked; see the server log"))
            }
        }
    }

    async fn dispatch(&self, route: Route, request: Request) -> Result<ApiResponse, Status> {
        let route = match route {
            Route::Resource(target) => return self.resource(request, target).await,
            Route::Server(server) => {
                return self.aggregator().forward(request, &server, self.shutdown_token()).await;
            }
            Route::Images => return handlers::images::relay(self, request).await,
            Route::ImportedImages(namespace) => {
                return handlers::imported_images::handle(self, request, &namespace).await;
            }
            Route::VolumeFiles(namespace, claim) => {
                return handlers::volume_files::handle(self, request, namespace, claim).await;
            }
            Route::Tunnel => return handlers::tunnel::tunnel(self, request).await,
            Route::Servers(task) => return servers::admit(self, request, task.as_deref()).await,
            other => other,
        };
        if !matches!(request.method, Method::GET | Method::HEAD) {
            return Err(Status::method_not_allowed());
        }
        match route {
            Route::Metrics => Ok(crate::metrics::handler::handle(self, &request).await),
            Route::Health => {
                let check = request.path.split('/').find(|segment| !segment.is_empty()).unwrap_or_default();
                Ok(respond::health(check, request.query.all("verbose").next().is_some()))
            }
            Route::History(resource, namespace) => {
                handlers::history::read(self, &request, resource, namespace).await
            }
            Route::OpenIdConfiguration => Ok(authn::openid_configuration()),
            Route::KeySet => Ok(authn::key_set(self.token_key())),
            Route::OpenApiV2 => {
                openapi::document_v2(self.reader(), self.aggregator(), self.openapi_cache(), &request).await
            }
            Route::OpenApiIndex => Ok(openapi::index(
                &request,
                &*self.reader().catalogue().await?,
                &self.aggregator().aggregated_apis().await?,
            )),
            Route::OpenApi(group_version) => {
                openapi::document(self.reader(), self.openapi_cache(), &request, &group_version).await
            }
            other => discovery::handle(
                &*self.reader().catalogue().await?,
                &self.aggregator().aggregated_apis().await?,
                &other,
                &request,
            ),
        }
    }

    async fn resource(&self, mut request: Request, target: Target) -> Result<ApiResponse, Status> {
        request.version = route::version_at(&request.path, target.kind);
        if request.method == Method::PATCH
            && let Some(record) = audit::current()
        {
            record.set_patch(&request.body);
        }
        // Reject a write before applying it if the client accepts no available response format.
        if !matches!(request.method, Method::GET | Method::HEAD) {
            let is_create_only = reviews::review_type(target.kind).is_some()
                || matches!(
                    target.subresource,
                    Some(Subresource::Token | Subresource::Binding | Subresource::Eviction)
                );
            let shape = match target.name.is_empty() && request.method == Method::DELETE {
                _ if is_create_only => ResponseShape::Review,
                true => ResponseShape::List,
                false => ResponseShape::Single,
            };
            handlers::representation(&request, &target, shape)?;
        }
        let deprecation = target.kind.strategy.deprecation();
        let response = match target.subresource {
            None if target.name.is_empty() => self.collection(request, target).await,
            None => self.object(request, target).await,
            Some(part) => self.subresource(request, target, part).await,
        };
        response.map(|response| respond::with_warnings(response, deprecation.map(Cow::into_owned).as_slice()))
    }

    async fn collection(&self, request: Request, target: Target) -> Result<ApiResponse, Status> {
        if registry::metrics_source(target.kind).is_some() {
            return handlers::resource_metrics::handle(self, &request, &target).await;
        }
        if let Some(review_kind) = reviews::review_type(target.kind) {
            return handlers::review::review(self, &request, &target, review_kind).await;
        }
        match request.method {
            Method::GET if request.query.flag("watch") => {
                handlers::watch::watch(self, request, &target).await
            }
            Method::GET => handlers::list::list(self, &request, &target).await,
            // Requests across all namespaces are read-only.
            _ if !target.is_fully_scoped() => Err(Status::method_not_allowed()),
            Method::POST => handlers::create::create(self, &request, &target).await,
            Method::DELETE if discovery::verbs(target.kind).contains(&"deletecollection") => {
                handlers::delete_collection::delete_collection(self, &request, &target).await
            }
            _ => Err(Status::method_not_allowed()),
        }
    }

    async fn object(&self, request: Request, target: Target) -> Result<ApiResponse, Status> {
        if registry::metrics_source(target.kind).is_some() {
            return handlers::resource_metrics::handle(self, &request, &target).await;
        }
        if reviews::review_type(target.kind).is_some() {
            return Err(Status::method_not_allowed());
        }
        match request.method {
            Method::GET => handlers::get::get(self, &request, &target).await,
            Method::PUT => handlers::update::update(self, &request, &target).await,
            Method::PATCH => handlers::patch::patch(self, &request, &target).await,
            Method::DELETE => handlers::delete::delete(self, &request, &target).await,
            _ => Err(Status::method_not_allowed()),
        }
    }

    async fn subresource(
        &self,
        request: Request,
        target: Target,
        part: Subresource,
    ) -> Result<ApiResponse, Status> {
        match (part, &request.method) {
            (Subresource::Status, _) => handlers::status::status(self, &request, &target).await,
            (Subresource::EphemeralContainers, _) => {
                handlers::status::handle_part(self, &request, &target, UpdateScope::EphemeralContainers).await
            }
            (Subresource::Resize, _) => {
                handlers::status::handle_part(self, &request, &target, UpdateScope::Resize).await
            }
            (Subresource::Approval, _) => handlers::approval::approval(self, &request, &target).await,
            (Subresource::Scale, _) => handlers::scale::scale(self, &request, &target).await,
            (Subresource::Finalize, &Method::PUT) => {
                handlers::finalize::finalize(self, &request, &target).await
            }
            (Subresource::Binding, &Method::POST) => {
                handlers::binding::binding(self, &request, &target).await
            }
            (Subresource::Eviction, &Method::POST) => {
                handlers::eviction::eviction(self, &request, &target).await
            }
            (Subresource::Token, &Method::POST) => handlers::token::token(self, &request, &target).await,
            (Subresource::Log, &Method::GET) => handlers::log::log(self, request, &target).await,
            (Subresource::Exec, &Method::GET | &Method::POST) => {
                handlers::exec::exec(self, request, &target).await
            }
            (Subresource::Attach, &Method::GET | &Method::POST) => {
                handlers::exec::attach(self, request, &target).await
            }
            (Subresource::Proxy, _) => handlers::proxy::proxy(self, request, &target).await,
            (Subresource::PortForward, &Method::GET | &Method::POST) => {
                handlers::port_forward::port_forward(self, request, &target).await
            }
            _ => Err(Status::method_not_allowed()),
        }
    }
}
