//! The node's side of the barrier in [`tunnel::freeze`].

use std::sync::Arc;

use node_rpc::{receive, send};
use storage_plan::group::MAX_FREEZE_ANNOTATION;
use tokio::io::AsyncReadExt;
use tunnel::freeze::{FreezeErrorKind, Request, Response, Step};
use tunnel::service::ServiceStream;

use super::Freezer;
use crate::{Error, Machine};

/// Freezes and thaws pods as the leader requests on `stream`, until the node has `stopped`.
pub async fn serve(
    machine: Arc<dyn Machine>,
    request: &Request,
    mut stream: ServiceStream,
    stopped: impl Future<Output = ()>,
) {
    let mut freezer = Freezer::new(Arc::clone(&machine), request.namespace.clone(), request.claims.clone());
    let response = tokio::select! {
        biased;
        () = stopped => {
            Err((FreezeErrorKind::Unreachable, format!("node {} is shutting down", machine.storage().node)))
        }
        response = run_steps(&mut freezer, request, &mut stream) => response,
    };
    if response.is_ok() {
        freezer.finish(None).await;
        let _ = send(&mut stream, &response).await;
    } else {
        // Do not wait for the hooks, because other nodes stay frozen until the leader has the error.
        let _ = tokio::join!(freezer.finish(None), send(&mut stream, &response));
    }
}

/// Runs the steps before [`Step::Finish`].
async fn run_steps(freezer: &mut Freezer, request: &Request, stream: &mut ServiceStream) -> Response {
    if request.is_for_driver {
        // Leave little to write during the freeze.
        flush(freezer, stream).await?;
    } else if let Some(forecast) = while_connected(stream, freezer.forecast()).await?
        && let Some(message) = forecast.refusal(request.limit)
    {
        return Err((FreezeErrorKind::TooLong, message));
    }
    while_connected(stream, freezer.lock_hooks()).await?;
    advance_to(stream, Step::Prepare).await?;
    // A cancelled command keeps running for a while, and could pause the application after `after-snapshot`.
    freezer.run_before_hooks().await.map_err(|error| (FreezeErrorKind::Hook, error.to_string()))?;
    advance_to(stream, Step::Freeze).await?;
    let interrupted = |error: Error| (FreezeErrorKind::Interrupted, error.to_string());
    let frozen = async {
        while_connected(stream, freezer.freeze(&request.peers)).await?.map_err(interrupted)?;
        if request.is_for_driver {
            flush(freezer, stream).await?;
        }
        advance_to(stream, Step::Thaw).await?;
        freezer.thaw().await.map_err(interrupted)
    };
    tokio::time::timeout(request.limit, frozen).await.map_err(|_| {
        let message = format!(
            "the pods were thawed at their limit of {} s, before all changes were copied: try again under less \
             load, or raise the limit with the pod annotation {MAX_FREEZE_ANNOTATION}",
            request.limit.as_secs()
        );
        (FreezeErrorKind::Expired, message)
    })??;
    advance_to(stream, Step::Finish).await
}

async fn flush(freezer: &mut Freezer, stream: &mut ServiceStream) -> Response {
    let flushed = while_connected(stream, freezer.flush()).await?;
    flushed.map_err(|error| (FreezeErrorKind::Interrupted, format!("cannot flush a volume: {error}")))
}

/// Confirms the previous step, and waits until the leader requests the next.
async fn advance_to(stream: &mut ServiceStream, next: Step) -> Response {
    send(stream, &Response::Ok(())).await.map_err(|_| cancelled())?;
    match receive::<Step>(stream).await {
        Ok(step) if step == next => Ok(()),
        _ => Err(cancelled()),
    }
}

/// Runs `work` unless the stream ends first. The leader sends nothing while it waits for a response.
async fn while_connected<T>(
    stream: &mut ServiceStream,
    work: impl Future<Output = T>,
) -> Result<T, (FreezeErrorKind, String)> {
    tokio::select! {
        biased;
        output = work => Ok(output),
        _ = stream.read_u8() => Err(cancelled()),
    }
}

fn cancelled() -> (FreezeErrorKind, String) {
    (FreezeErrorKind::Interrupted, "the leader cancelled the freeze".to_owned())
}
