//! Interprets the error responses of S3 servers.

use bytes::Bytes;
use http::{Response, StatusCode};
use serde::Deserialize;

use crate::fault::{Fault, one_line};

/// The parts of an error that namespace users may see. Other elements repeat the access key and the session token.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Body {
    code: String,
    message: String,
    region: Option<String>,
}

fn parse(response: &Response<Bytes>) -> Option<Body> {
    (!response.status().is_success())
        .then(|| quick_xml::de::from_reader(&response.body()[..]).unwrap_or_default())
}

/// Returns the bucket's region, if an error response names it.
pub(super) fn region(response: &Response<Bytes>) -> Option<String> {
    let body = parse(response)?;
    let header = response.headers().get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
    let expected = body.message.split_once("expecting '").and_then(|(_, rest)| rest.split('\'').next());
    let mut candidates = [header, body.region.as_deref(), expected].into_iter().flatten();
    candidates.find(|region| super::is_region(region)).map(str::to_owned)
}

/// Describes an error response. A missing object is not a fault.
pub(super) fn fault(response: &Response<Bytes>) -> Option<Fault> {
    let status = response.status();
    let Body { code, message, .. } = parse(response)?;
    let advice = match &*code {
        "NoSuchBucket" => ": create the bucket, or correct its name",
        _ if status == StatusCode::NOT_FOUND => return None,
        "InvalidAccessKeyId" => ": check AWS_ACCESS_KEY_ID and the server's address",
        "SignatureDoesNotMatch" => ": check AWS_SECRET_ACCESS_KEY and AWS_REGION",
        "ExpiredToken" | "InvalidToken" | "InvalidTokenId" => {
            ": use a permanent key, without AWS_SESSION_TOKEN"
        }
        "RequestTimeTooSkewed" => ": correct this machine's clock",
        "AccessDenied" => ": the key needs s3:ListBucket, s3:GetObject, s3:PutObject and s3:DeleteObject",
        "InvalidObjectState" => ": move the objects out of the archive storage class",
        "AuthorizationHeaderMalformed"
        | "IllegalLocationConstraintException"
        | "InvalidRegion"
        | "PermanentRedirect" => ": set AWS_REGION to the bucket's region, and use that region's server",
        "" if matches!(status.as_u16(), 300..=400) => {
            ": check AWS_REGION, and the server's scheme, name and port"
        }
        _ => "",
    };
    let detail = match (&*code, &*message) {
        ("", _) => String::new(),
        (code, "") => format!(" ({})", one_line(code)),
        _ => format!(" ({})", one_line(&format!("{code}: {message}"))),
    };
    let message = format!("the server responded with {status}{detail}{advice}");
    Some(match &*code {
        // These have a 4xx status, but result from a bad link or a concurrent request.
        "RequestTimeout" | "IncompleteBody" | "BadDigest" | "OperationAborted" => Fault::Busy(message),
        _ => Fault::from_status(status, message),
    })
}
