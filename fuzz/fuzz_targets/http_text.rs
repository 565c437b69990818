//! Query strings, `Accept` headers, and the HTML whose links the API proxy rewrites.

#![cfg_attr(fuzzing, no_main)]
#![allow(dead_code, unreachable_pub, reason = "included modules are used only in part")]

#[path = "../../crates/api/apiserver/src/proxy/links.rs"]
mod links;
#[path = "../../crates/api/apiserver/src/endpoints/negotiate.rs"]
mod negotiate;
#[path = "../../crates/api/apiserver/src/endpoints/query.rs"]
mod query;

use bytes::Bytes;
use futures::{StreamExt, executor, stream};
use http::{HeaderMap, HeaderValue, header};

/// The fields of the proxy's `ProxyTarget` that `links` reads.
#[derive(Clone)]
struct ProxyTarget {
    host: String,
    prefix: String,
}

fuzz::target!();

fn check(input: &[u8]) -> Option<()> {
    _ = query::Query::parse(&String::from_utf8_lossy(input)).number::<i64>("limit");
    let mut headers = HeaderMap::new();
    if let Ok(accept) = HeaderValue::from_bytes(input) {
        headers.insert(header::ACCEPT, accept);
        _ = negotiate::representation(&headers, None, negotiate::ResponseShape::List, true);
        negotiate::aggregated_discovery(&headers);
    }
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html"));
    let page = links::HtmlRewriter::for_response(
        &headers,
        &ProxyTarget { host: "pod".into(), prefix: "/proxy".into() },
    )?;
    let chunks: Vec<_> = input.chunks(17).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
    executor::block_on_stream(page.rewrite_all(stream::iter(chunks).boxed()))
        .try_for_each(|chunk| chunk.ok().map(drop))
}

fn seeds() -> Vec<impl AsRef<[u8]>> {
    vec![
        "limit=5&labelSelector=a%3Db+c",
        "application/json;as=Table;v=v1;g=meta.k8s.io;q=0.9, */*;q=0.1",
        r#"<!-- a --><a href="/é" b><img src=//pod/c /><script src='/d'>"<a>"</script>"#,
    ]
}
