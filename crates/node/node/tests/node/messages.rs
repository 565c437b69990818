//! `stead why` knows a node's errors only by their text, so each variant must remain recognizable.

use explain::api_text::pull::{PullFailure, classify};
use images::{Attempt, Fault, PullError, Reference};

fn classified(error: &PullError) -> PullFailure {
    classify(error.reason(), &error.to_string())
}

#[test]
fn each_pull_error_is_classified() {
    let cause = || "a cause".to_owned();
    for fault in [
        Fault::NotFound,
        Fault::Unauthorized,
        Fault::Denied,
        Fault::Busy(cause()),
        Fault::Unreachable(cause()),
        Fault::Proxy("proxy http://proxy:3128: connection refused".into()),
        Fault::Certificate(Box::new(Fault::Unreachable(cause()))),
        Fault::Outage(Box::new(Fault::Busy(cause()))),
        Fault::Refused(cause()),
        Fault::Bad(cause()),
        Fault::Store(cause()),
    ] {
        let expected = match fault {
            Fault::NotFound => PullFailure::NotFound,
            Fault::Unauthorized | Fault::Denied => PullFailure::Unauthorized,
            Fault::Busy(_) | Fault::Outage(_) => PullFailure::Busy,
            Fault::Unreachable(_) | Fault::Certificate(_) => PullFailure::Unreachable,
            Fault::Proxy(_) => PullFailure::Proxy,
            Fault::Refused(_) | Fault::Bad(_) | Fault::Store(_) => PullFailure::Unknown,
        };
        let attempts = vec![Attempt { host: "registry.example".into(), fault }];
        let error = PullError::Failed { name: "registry.example/db:1".into(), attempts };
        assert_eq!(classified(&error), expected, "{error}");
    }
    assert_eq!(classified(&Reference::parse("UPPER CASE").unwrap_err().into()), PullFailure::InvalidName);
}
