//! Tests of the authentication and proxying of `ui`.

use futures::{SinkExt, StreamExt};
use http::header::{HeaderName, ORIGIN};
use http::{HeaderValue, Request};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use super::harness::{Buffer, Stead};

/// An HTTP client, with or without a session cookie.
struct Browser {
    /// `127.0.0.1:PORT`.
    host: String,
    cookie: String,
}

impl Browser {
    /// Waits for the UI's URL, and returns a client and the token.
    async fn find(out: &Buffer) -> (Self, String) {
        let output = out.wait_for("\n").await;
        let address = output.trim().strip_prefix("http://").expect("an address").to_owned();
        let (host, token) = address.split_once("/?token=").expect("a token");
        (Self { host: host.to_owned(), cookie: String::new() }, token.to_owned())
    }

    /// A browser that has opened the page.
    async fn open(out: &Buffer) -> Self {
        let (mut browser, token) = Self::find(out).await;
        let response = browser.get(&format!("/?token={token}")).await;
        let cookie = response.lines().find_map(|line| line.strip_prefix("set-cookie: ")).expect("a cookie");
        browser.cookie = cookie.split(';').next().expect("a pair").to_owned();
        browser
    }

    /// Sends a raw request. Each header must end with a line break.
    async fn send(&self, first_line: &str, headers: &str, body: &str) -> BufReader<TcpStream> {
        let mut connection = TcpStream::connect(&self.host).await.expect("a connection");
        let cookie = &self.cookie;
        let request = format!(
            "{first_line} HTTP/1.1\r\nCookie: a=b; {cookie}\r\n{headers}Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        connection.write_all(request.as_bytes()).await.expect("sent");
        BufReader::new(connection)
    }

    async fn request(&self, first_line: &str, headers: &str, body: &str) -> String {
        let mut response = String::new();
        let mut connection = self.send(first_line, headers, body).await;
        connection.read_to_string(&mut response).await.expect("an answer");
        response
    }

    async fn get(&self, path: &str) -> String {
        self.request(&format!("GET {path}"), &format!("Host: {}\r\n", self.host), "").await
    }

    /// Sends JSON as the page does.
    async fn post(&self, path: &str, body: &Value) -> String {
        let headers = format!(
            "Host: {host}\r\nOrigin: http://{host}\r\nContent-Type: application/json\r\n",
            host = self.host
        );
        self.request(&format!("POST {path}"), &headers, &body.to_string()).await
    }

    /// A request for a WebSocket.
    fn socket(&self, path: &str, headers: &[(HeaderName, &str)]) -> Request<()> {
        let mut request = format!("ws://{}{path}", self.host).into_client_request().expect("a request");
        let cookie = (http::header::COOKIE, self.cookie.as_str());
        for (name, value) in headers.iter().chain([&cookie]) {
            request.headers_mut().insert(name, HeaderValue::from_str(value).expect("a value"));
        }
        request
    }

    /// Opens a WebSocket as the page does.
    async fn connect(&self, path: &str) -> WebSocketStream<TcpStream> {
        let request = self.socket(path, &[(ORIGIN, &self.origin())]);
        let connection = TcpStream::connect(&self.host).await.expect("a connection");
        tokio_tungstenite::client_async(request, connection).await.expect("a socket").0
    }

    fn origin(&self) -> String {
        format!("http://{}", self.host)
    }
}

/// Returns the next message that has this key.
async fn next_with(socket: &mut WebSocketStream<TcpStream>, key: &str) -> Value {
    loop {
        let text = socket.next().await.expect("a message").expect("no error").into_text().expect("text");
        let message: Value = serde_json::from_str(&text).expect("JSON");
        if message.get(key).is_some() {
            return message;
        }
    }
}

/// Starts `stead ui` on a free port and runs `script` against it.
async fn with_ui(stead: &Stead, script: impl AsyncFnOnce(&Buffer)) {
    let out = Buffer::default();
    stead.during(&["ui", "--no-browser", "--listen=127.0.0.1:0"], &out, script(&out)).await;
}

fn code(response: &str) -> &str {
    response.split(' ').nth(1).unwrap_or_default()
}

#[tokio::test]
async fn token_url_works_once() {
    let stead = Stead::start().await;
    with_ui(&stead, async |out| {
        let (stranger, token) = Browser::find(out).await;
        let refused = stranger.get("/").await;
        assert_eq!(code(&refused), "401", "{refused}");
        assert!(refused.contains("Run `stead ui` again"), "{refused}");
        assert_eq!(code(&stranger.get("/api/v1/namespaces").await), "401");
        assert_eq!(code(&stranger.get("/?token=guessed").await), "401");
        assert_eq!(code(&stranger.get("/assets/app.js").await), "401");
        assert_eq!(code(&stranger.get("/assets/login.js").await), "200");

        let owner = Browser::open(out).await;
        let page = owner.get("/").await;
        assert_eq!(code(&page), "200", "{page}");
        let policy = format!("connect-src 'self' ws://{}", owner.host);
        for expected in ["default-src 'none'", &policy, "x-content-type-options: nosniff", "<!doctype html>"]
        {
            assert!(page.contains(expected), "{expected:?} is not in {page}");
        }
        let tag = page.lines().find_map(|line| line.strip_prefix("etag: ")).expect("a tag");
        let again = format!("Host: {}\r\nIf-None-Match: {tag}\r\n", owner.host);
        assert_eq!(code(&owner.request("GET /", &again, "").await), "304");

        let late = stranger.get(&format!("/?token={token}")).await;
        assert!(code(&late) == "401" && late.contains("has been used"), "{late}");
        assert_eq!(code(&owner.get(&format!("/?token={token}")).await), "303");
    })
    .await;
}

#[tokio::test]
async fn cross_site_requests_are_rejected() {
    let stead = Stead::start().await;
    with_ui(&stead, async |out| {
        let browser = Browser::open(out).await;
        let (host, port) = (&browser.host, browser.host.rsplit(':').next().expect("a port"));
        let check = async |line: &str, headers: String, expect: &str| {
            let response = browser.request(line, &headers, "{}").await;
            assert_eq!(code(&response), expect, "{line} {headers}: {response}");
        };
        let list = "GET /api/v1/namespaces";
        check(list, format!("Host: {host}\r\n"), "200").await;
        check(list, format!("Host: localhost:{port}\r\n"), "200").await;
        check(list, format!("Host: evil.example:{port}\r\n"), "403").await;
        check(list, "Host: 10.0.0.1\r\n".to_owned(), "403").await;
        check(list, String::new(), "403").await;
        check(list, format!("Host: {host}\r\nSec-Fetch-Site: same-origin\r\n"), "200").await;
        check(list, format!("Host: {host}\r\nSec-Fetch-Site: same-site\r\n"), "403").await;
        let write = "POST /api/v1/namespaces/default/configmaps";
        check(write, format!("Host: {host}\r\n"), "403").await;
        check(write, format!("Host: {host}\r\nOrigin: null\r\n"), "403").await;
        check(write, format!("Host: {host}\r\nOrigin: http://127.0.0.1:1\r\n"), "403").await;
        check(write, format!("Host: {host}\r\nOrigin: https://{host}\r\n"), "403").await;
        let socket = format!("Host: {host}\r\nUpgrade: websocket\r\nOrigin: http://evil.example\r\n");
        check("GET /stead/why", socket, "403").await;
    })
    .await;
}

#[tokio::test]
async fn serves_only_assets_and_api() {
    let stead = Stead::start().await;
    with_ui(&stead, async |out| {
        let browser = Browser::open(out).await;
        for path in [
            "/assets/../Cargo.toml",
            "/assets/%2e%2e/build.rs",
            "/assets//etc/passwd",
            "/assets/",
            "//etc/passwd",
            "/apiary",
            "/metrics",
            "/stead",
        ] {
            assert_eq!(code(&browser.get(path).await), "404", "{path}");
        }
        let response = browser.get("/api/v1/namespaces/default").await;
        assert!(
            response.contains("content-security-policy: default-src 'none'; frame-ancestors 'none'; sandbox")
        );
        let response = browser.get("/stead/watch?path=https://elsewhere.example/").await;
        assert!(
            code(&response) == "400" && response.contains("it must start with /api/ or /apis/"),
            "{response}"
        );
    })
    .await;
}

#[tokio::test]
async fn session_endpoint_reports_user() {
    let stead = Stead::start().await;
    with_ui(&stead, async |out| {
        let response = Browser::open(out).await.get("/stead/session").await;
        let session: Value = serde_json::from_str(response.lines().last().expect("a body")).expect("JSON");
        assert_eq!(session["user"], "stead-admin", "{session}");
        assert_eq!((&session["namespace"], &session["isStead"]), (&json!("default"), &json!(true)));
        assert_ne!(session["context"], "", "{session}");
        assert_eq!(session["command"], format!("stead --data-dir {}", stead.dir().display()));
    })
    .await;
}

#[tokio::test]
async fn watches_are_streamed() {
    let stead = Stead::start().await;
    with_ui(&stead, async |out| {
        let browser = Browser::open(out).await;
        let path = "/api/v1/namespaces/default/configmaps";
        let host = format!("Host: {}\r\n", browser.host);
        let mut plain = browser.send(&format!("GET {path}?watch=true"), &host, "").await;
        let both =
            format!("/stead/watch?path={}&path=%2Fapis%2Fnone%2Fv1%2Fthings", path.replace('/', "%2F"));
        let mut joined = browser.send(&format!("GET {both}"), &host, "").await;
        read_until(&mut joined, &format!(r#""path":"{path}""#)).await;
        read_until(&mut plain, "\r\n").await;
        stead.ok("create configmap news").await;
        read_until(&mut plain, r#""name":"news""#).await;
        let line = read_until(&mut joined, r#""name":"news""#).await;
        assert!(line.contains(r#""type":"ADDED""#), "{line}");

        let request = browser.socket(&both, &[(ORIGIN, &browser.origin())]);
        let connection = TcpStream::connect(&browser.host).await.expect("a connection");
        let (mut socket, _) = tokio_tungstenite::client_async(request, connection).await.expect("a socket");
        let mut lines = Vec::new();
        for _ in 0..2 {
            let message =
                socket.next().await.expect("a message").expect("no error").into_text().expect("text");
            lines.push(serde_json::from_str::<Value>(&message).expect("JSON"));
        }
        lines.sort_by_key(|line| line["error"].is_object());
        assert_eq!(lines[0]["list"]["items"][0]["metadata"]["name"], "news", "{lines:?}");
        assert_eq!(lines[1]["error"]["code"], 404, "{lines:?}");
    })
    .await;
}

/// Reads until a line contains `expected`.
async fn read_until(response: &mut BufReader<TcpStream>, expected: &str) -> String {
    loop {
        let mut line = String::new();
        let read = response.read_line(&mut line).await.expect("a line");
        assert_ne!(read, 0, "{expected:?} does not come");
        if line.contains(expected) {
            return line;
        }
    }
}

#[tokio::test]
async fn exec_websocket_is_proxied() {
    let stead = Stead::start().await;
    let pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: p}\nspec: {nodeName: n1, containers: [{name: c, image: i}]}\n";
    let file = stead.manifest("pod.yaml", pod);
    stead.ok(&format!("create -f {}", file.display())).await;
    with_ui(&stead, async |out| {
        let browser = Browser::open(out).await;
        let path = "/api/v1/namespaces/default/pods/p/exec?command=hello&stdout=true&stderr=true";
        let protocol = (http::header::SEC_WEBSOCKET_PROTOCOL, "v5.channel.k8s.io");
        let request = browser.socket(path, &[(ORIGIN, &browser.origin()), protocol]);
        let connection = TcpStream::connect(&browser.host).await.expect("a connection");
        let (mut socket, response) =
            tokio_tungstenite::client_async(request, connection).await.expect("a socket");
        assert_eq!(response.headers()["sec-websocket-protocol"], "v5.channel.k8s.io");
        let mut output = Vec::new();
        while let Some(Ok(message)) = socket.next().await {
            if let Message::Binary(bytes) = message {
                output.push(String::from_utf8_lossy(&bytes).into_owned());
            }
        }
        assert!(output.contains(&"\u{1}hello\n".to_owned()), "{output:?}");
        let _ = socket.close(None).await;
        let _ = socket.flush().await;
    })
    .await;
}

#[tokio::test]
async fn commands_run_as_they_are_shown() {
    let stead = Stead::start().await;
    with_ui(&stead, async |out| {
        let browser = Browser::open(out).await;
        let run = async |requested: Value| -> Value {
            let response = browser.post("/stead/run", &requested).await;
            assert_eq!(code(&response), "200", "{response}");
            serde_json::from_str(response.lines().last().expect("a body")).expect("JSON")
        };
        let manifest = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {a: b}\n";
        let created = run(json!({"arguments": ["apply", "-f", "-"], "stdin": manifest})).await;
        assert_eq!(created, json!({"exitCode": 0, "stdout": "configmap/c created\n", "stderr": ""}));
        let deleted = run(json!({"arguments": ["delete", "configmap", "c", "-n", "elsewhere"]})).await;
        assert_eq!(deleted["exitCode"], 1);
        assert_eq!(deleted["stderr"], "Error from server (NotFound): configmaps \"c\" not found\n");
        let wrong = browser.post("/stead/run", &json!({"words": []})).await;
        assert!(code(&wrong) == "400" && wrong.contains("the body is no command"), "{wrong}");
    })
    .await;
}

#[tokio::test]
async fn yaml_hides_every_copy_of_a_secret() {
    let stead = Stead::start().await;
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: swordfish}}";
    stead.ok(&format!("create -f {}", stead.manifest("secret.yaml", secret).display())).await;
    stead
        .ok("annotate secret db kubectl.kubernetes.io/last-applied-configuration=swordfish copy=swordfish")
        .await;
    with_ui(&stead, async |out| {
        let browser = Browser::open(out).await;
        let shown = browser.get("/stead/yaml?namespace=default&object=secrets%2Fdb").await;
        assert!(shown.contains("password: (hidden)"), "{shown}");
        assert!(!shown.contains("swordfish") && !shown.contains("c3dvcmRmaXNo"), "{shown}");
        assert_eq!(code(&browser.get("/stead/yaml?namespace=default&object=secrets/").await), "400");
    })
    .await;
}

#[tokio::test]
async fn backups_do_not_register_repositories() {
    let stead = Stead::start().await;
    with_ui(&stead, async |out| {
        let command = json!({"arguments": ["backup", "create", "--init", stead.dir().join("backups")]});
        let response = Browser::open(out).await.post("/stead/run", &command).await;
        assert!(response.contains("the UI uses only configured repositories"), "{response}");
    })
    .await;
}

#[tokio::test]
async fn tasks_outlive_their_request_and_are_limited() {
    let stead = Stead::start().await;
    with_ui(&stead, async |out| {
        let browser = Browser::open(out).await;
        let watch = |id: u8| json!({"arguments": ["get", "pods", "--watch", format!("--selector=id={id}")]});
        for id in 1..=32 {
            assert_eq!(code(&browser.post("/stead/tasks", &watch(id)).await), "200");
        }
        for (command, refusal) in [
            (watch(1), "already running"),
            (watch(33), "32 commands are running"),
            (json!({"arguments": ["proxy"]}), "the UI does not run"),
        ] {
            let response = browser.post("/stead/tasks", &command).await;
            assert!(code(&response) == "400" && response.contains(refusal), "{response}");
        }
        let headers = format!("Host: {}\r\nOrigin: {}\r\n", browser.host, browser.origin());
        assert_eq!(code(&browser.request("DELETE /stead/tasks/1", &headers, "").await), "200");
        assert!(browser.get("/stead/tasks").await.contains("\"exitCode\":130"));
        assert_eq!(code(&browser.post("/stead/tasks", &watch(33)).await), "200");
    })
    .await;
}

#[tokio::test]
async fn why_stream_follows_changes() {
    let stead = Stead::start().await;
    with_ui(&stead, async |out| {
        let browser = Browser::open(out).await;
        let mut socket = browser.connect("/stead/why?namespace=default").await;
        let mut next = async || next_with(&mut socket, "items").await;
        assert_eq!(next().await, json!({"items": []}));
        let claim = "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}\nspec:\n  \
                     accessModes: [ReadWriteOnce]\n  storageClassName: none\n  resources: {requests: {storage: 1Gi}}\n";
        let file = stead.manifest("claim.yaml", claim);
        stead.ok(&format!("create -f {}", file.display())).await;
        let update = next().await;
        assert_eq!(update["items"][0]["name"], "data", "{update}");
        let requested: Value = serde_json::from_str(&stead.ok("why -o json").await).expect("JSON");
        assert_eq!(update, requested);
        // No node runs here to complete a graceful deletion.
        stead.ok(r#"patch pvc data --type=merge -p {"metadata":{"finalizers":null}}"#).await;
        stead.ok("delete pvc data").await;
        assert_eq!(next().await, json!({"items": []}));
        let server = "apiVersion: v1\nkind: Node\nmetadata:\n  name: a\n  annotations: {stead.dev/server: '10.0.0.1:6443', \
                      stead.dev/leader: elsewhere}\nstatus: {conditions: [{type: Ready, status: 'True'}]}\n";
        let file = stead.manifest("server.yaml", server);
        stead.ok(&format!("create -f {}", file.display())).await;
        let servers = json!({"leader": "a", "ready": {"a": true}, "spare": 0, "isCopying": false,
            "message": "1 of 1 are healthy, and none can be lost"});
        assert_eq!(next().await, json!({"items": [], "servers": servers}));
    })
    .await;
}

#[tokio::test]
async fn status_stream_has_the_findings_and_counts_of_the_command() {
    let stead = Stead::start().await;
    with_ui(&stead, async |out| {
        let mut socket = Browser::open(out).await.connect("/stead/why?namespace=default").await;
        assert_eq!(next_with(&mut socket, "status").await["status"]["findings"], json!([]));
        stead.ok("create secret generic db --from-literal=password=swordfish").await;
        let streamed = next_with(&mut socket, "status").await["status"].take();
        assert_eq!(streamed["findings"][0]["object"], "secret/db", "{streamed}");
        let printed: Value =
            serde_json::from_str(&stead.ok("status -n default -o json").await).expect("JSON");
        for (key, value) in streamed.as_object().expect("an object") {
            assert_eq!(printed[key], *value, "{key}");
        }
        stead.ok("delete secret db").await;
        assert_eq!(next_with(&mut socket, "status").await["status"]["findings"], json!([]));
    })
    .await;
}

#[tokio::test]
async fn log_stream_ends_with_the_error_of_the_command() {
    let stead = Stead::start().await;
    with_ui(&stead, async |out| {
        let browser = Browser::open(out).await;
        for (argument, error) in
            [("gone", "pods \"gone\" not found"), ("--kubeconfig", "unexpected argument")]
        {
            let mut socket = browser.connect(&format!("/stead/logs?argument={argument}")).await;
            let message = next_with(&mut socket, "stderr").await;
            assert!(message["stderr"].as_str().expect("text").contains(error), "{message}");
            assert_eq!(next_with(&mut socket, "exitCode").await, json!({"exitCode": 1}));
        }
    })
    .await;
}

#[tokio::test]
async fn advice_names_the_missing_permission() {
    let stead = Stead::start().await;
    stead.ok("create role reader --verb=get --resource=pods/log").await;
    stead.ok("create rolebinding reader --role=reader --user=jane").await;
    let out = Buffer::default();
    let script = async {
        let browser = Browser::open(&out).await;
        for (command, expected) in [
            ("stead+logs+db-0", json!({})),
            ("stead+logs+db-0+-n+shop", json!({"denied": "get pods/log in namespace shop"})),
            ("stead+rollout+undo+sts%2Fdb", json!({"denied": "patch statefulsets in namespace default"})),
            (
                "echo+%22kind%22:%22Service%22+%7C+stead+apply+-f+-",
                json!({"denied": "create services in namespace default"}),
            ),
            ("stead+protect+--backup-to+DIR", json!({"denied": "create backuprepositories"})),
            ("stead+node+off+b", json!({"denied": "administer the cluster"})),
        ] {
            let response = browser.get(&format!("/stead/advice?command={command}")).await;
            assert_eq!(response.lines().last(), Some(&*expected.to_string()), "{command}");
        }
    };
    stead.during(&["ui", "--no-browser", "--listen=127.0.0.1:0", "--as=jane"], &out, script).await;
}
