//! Runs only the API server, on an in-memory store: `cargo run -p apiserver --example serve -- DIR ADDR:PORT`. Writes
//! `DIR/kubeconfig`; logs and exec return stub output.

use std::path::PathBuf;
use std::sync::Arc;

use apimachinery::inject::{Clock, Random};
use apimachinery::status::Status;
use apiserver::node_streams::{ContainerRef, ExecOptions, ExecSession, LogOptions, LogStream, NodeStreams};
use apiserver::pki::Pki;
use apiserver::{ApiServer, Config};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use jiff::Timestamp;

struct Echo;

impl NodeStreams for Echo {
    fn logs<'a>(
        &'a self,
        container: &'a ContainerRef,
        options: LogOptions,
    ) -> BoxFuture<'a, Result<LogStream, Status>> {
        Box::pin(async move {
            let line = format!("{container:?} {options:?}\n");
            Ok(stream::iter([Ok(line.into())]).boxed())
        })
    }

    fn exec<'a>(
        &'a self,
        _: &'a ContainerRef,
        options: ExecOptions,
    ) -> BoxFuture<'a, Result<ExecSession, Status>> {
        Box::pin(async move {
            let code = options.command.last().and_then(|c| c.parse().ok()).unwrap_or(0);
            let output = format!("{:?}\n", options.command);
            Ok(ExecSession {
                stdin: None,
                stdout: Some(Box::pin(std::io::Cursor::new(output))),
                stderr: None,
                resize: None,
                exit: std::future::ready(Ok(code)).boxed(),
            })
        })
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let dir = PathBuf::from(arguments.next().unwrap_or_else(|| "stead-example".to_owned()));
    let address = arguments.next().unwrap_or_else(|| "127.0.0.1:6443".to_owned()).parse()?;
    let api = ApiServer::new(Config {
        store: Arc::new(store::Memory::new()),
        service_cidr: "10.43.0.0/16".to_owned(),
        streams: Arc::new(Echo),
        tokens: Arc::new(apiserver::TokenKey::generate()?),
        clock: Clock::new(Timestamp::now),
        random: Random::seeded(1),
    });
    api.bootstrap().await?;
    let listener = apiserver::bind(address).await?;
    let address = listener.local_addr()?;
    let pki = Pki::load_or_create(&dir.join("pki"), &[address.ip().to_string()])?;
    std::fs::write(dir.join("kubeconfig"), pki.kubeconfig(&format!("https://{address}"), "stead"))?;
    println!("ready https://{address}");
    api.serve(listener, &pki, async {
        let _ = tokio::signal::ctrl_c().await;
    })
    .await;
    Ok(())
}
