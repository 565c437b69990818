//! Email, for URLs of the form `smtp[s]://[USER:PASSWORD@]HOST[:PORT]?to=ADDRESS[,…][&from=ADDRESS]`.

use lettre::Address;
use lettre::message::SinglePart;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, Certificate, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::{self, SMTP_PORT, SUBMISSION_PORT, SUBMISSIONS_PORT};
use percent_encoding::percent_decode_str;
use url::Url;

use super::{Destination, INVALID_CA, connection_error};
use crate::message::Message;

/// The parameters of a URL.
#[derive(Debug)]
struct Options {
    from: Address,
    to: Vec<Address>,
    starttls: bool,
}

impl Options {
    fn parse(url: &Url) -> Result<Self, String> {
        let (mut from, mut to, mut starttls) = (decode(url.username()).parse().ok(), Vec::new(), true);
        for (key, value) in url.query_pairs() {
            // Form decoding has turned the plus of `ops+db@` into a space.
            let address = |text: &str| {
                let address = text.trim().replace(' ', "+").parse::<Address>();
                address.map_err(|_| format!("the URL's parameter {key} is not an email address"))
            };
            match (&*key, &*value) {
                ("from", _) => from = Some(address(&value)?),
                ("to", _) => to.extend(value.split(',').map(address).collect::<Result<Vec<_>, _>>()?),
                ("starttls", "false") => starttls = false,
                _ => {
                    return Err(
                        "the URL has an unknown parameter: use to, from and starttls=false".to_owned()
                    );
                }
            }
        }
        let first = to.first().ok_or("the URL has no recipient: append ?to=ADDRESS")?;
        Ok(Self { from: from.unwrap_or_else(|| first.clone()), to, starttls })
    }

    fn compose(&self, message: &Message) -> Result<lettre::Message, String> {
        let id = format!(
            "<{}.{}@{}>",
            jiff::Timestamp::now().as_nanosecond(),
            message.cluster,
            self.from.domain()
        );
        let builder = lettre::Message::builder().from(self.from.clone().into()).subject(message.title());
        let builder =
            self.to.iter().fold(builder.message_id(Some(id)), |builder, to| builder.to(to.clone().into()));
        builder.singlepart(SinglePart::plain(message.text())).map_err(|error| error.to_string())
    }
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

pub(super) async fn send(destination: &Destination<'_>, message: &Message) -> Result<(), String> {
    let url = &destination.url;
    let options = Options::parse(url)?;
    let email = options.compose(message)?;
    let (is_implicit_tls, has_user) = (url.scheme() == "smtps", !url.username().is_empty());
    let default_port = match (is_implicit_tls, has_user) {
        (true, _) => SUBMISSIONS_PORT,
        (false, true) => SUBMISSION_PORT,
        (false, false) => SMTP_PORT,
    };
    let addresses = destination.resolve(url.port().unwrap_or(default_port)).await?;
    let is_local = addresses.iter().all(|address| address.ip().is_loopback());
    let hello = ClientId::Domain(message.host.clone());
    let implicit_tls = is_implicit_tls.then(|| tls(destination)).transpose()?;
    let connection =
        AsyncSmtpConnection::connect_tokio1(&addresses[..], None, &hello, implicit_tls, None).await;
    let mut connection = connection.map_err(failure("connection"))?;
    // A local relay usually has a self-signed certificate.
    if options.starttls && connection.can_starttls() && (!is_local || has_user || !destination.ca.is_empty())
    {
        connection.starttls(tls(destination)?, &hello).await.map_err(failure("STARTTLS command"))?;
    }
    if has_user {
        if !connection.is_encrypted() && !is_local {
            return Err(
                "the password is not sent without TLS: use smtps:// or a port with STARTTLS".to_owned()
            );
        }
        let credentials =
            Credentials::new(decode(url.username()), decode(url.password().unwrap_or_default()));
        connection.auth(DEFAULT_MECHANISMS, &credentials).await.map_err(failure("user or password"))?;
    }
    connection
        .send(email.envelope(), &email.formatted())
        .await
        .map_err(failure("addresses or the message"))?;
    // The message is accepted, so a slow goodbye must not cause a retry.
    tokio::spawn(tokio::time::timeout(super::TIMEOUT, async move { connection.abort().await }));
    Ok(())
}

fn tls(destination: &Destination<'_>) -> Result<TlsParameters, String> {
    let ca = Certificate::from_pem(&destination.ca).map_err(|_| INVALID_CA)?;
    let builder = TlsParameters::builder(destination.host().to_owned()).add_root_certificate(ca);
    builder.build_rustls().map_err(|error| connection_error(&error))
}

fn failure(subject: &'static str) -> impl Fn(smtp::Error) -> String {
    move |error| match error.status() {
        Some(code) => format!("the mail server rejected the {subject} with code {code}"),
        None if error.is_response() => "the response is not SMTP: check the URL's scheme and port".to_owned(),
        None => connection_error(&error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_has_the_addresses() {
        let parse = |url: &str| Options::parse(&url.parse().unwrap());
        let options = parse("smtp://me%40a.test:pw@a.test?to=ops+db@a.test,b@a.test").unwrap();
        assert_eq!([options.from.user(), options.to[0].user(), options.to[1].user()], ["me", "ops+db", "b"]);
        for (query, error) in
            [("", "no recipient"), ("to=a%0D%0Ab@a.test", "not an email"), ("cc=a", "unknown")]
        {
            assert!(parse(&format!("smtp://a.test?{query}")).unwrap_err().contains(error), "{query}");
        }
    }
}
