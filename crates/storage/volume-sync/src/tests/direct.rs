//! Sessions whose nodes connect to each other.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt, copy, copy_bidirectional, duplex, split};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tunnel::node_streams::NodeStreams;
use tunnel::peer::{Key, intercept};
use tunnel::service::{NodeServices, ServiceStream};
use volumes::{FsType, Volumes};

use super::harness::{MIB, Nodes, describe, sync};
use crate::protocol::{Frame, Introduction, Message};
use crate::{Error, Route, Session, serve};

/// Nodes whose streams break once they have sent this many bytes to the leader.
struct Limited(Nodes, u64);

impl NodeServices for Limited {
    fn open<'a>(&'a self, node: &'a str, _: &'a str) -> BoxFuture<'a, io::Result<ServiceStream>> {
        let (leader, link) = duplex(64 << 10);
        let (near, far) = duplex(64 << 10);
        let limit = self.1;
        tokio::spawn(serve(if node == "a" { &self.0.a } else { &self.0.b }.clone(), Box::pin(far)));
        tokio::spawn(async move {
            let (mut requests, mut to_leader) = split(link);
            let (responses, mut to_node) = split(near);
            let mut responses = responses.take(limit);
            tokio::select! {
                _ = copy(&mut requests, &mut to_node) => {}
                _ = copy(&mut responses, &mut to_leader) => {}
            }
        });
        Box::pin(async { Ok(Box::pin(leader) as ServiceStream) })
    }

    fn streams(&self, node: &str) -> io::Result<Arc<dyn NodeStreams>> {
        self.0.streams(node)
    }

    fn is_local(&self, _: &str) -> bool {
        false
    }
}

impl Limited {
    async fn connected(&self, address: SocketAddr) -> Session {
        let mut session = Session::open(self, "a", "b", &self.0.spec).await.unwrap();
        assert_eq!(session.connect(|_| Some(address)).await, Ok(Route::Direct));
        session
    }
}

async fn kubelet_port() -> SocketAddr {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = port.local_addr().unwrap();
    tokio::spawn(async move { intercept(port.accept().await.unwrap().0).await.map(drop) });
    address
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn leader_relays_only_until_either_node_reaches_the_other() {
    let nodes = Limited(Nodes::new(), MIB);
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let open = kubelet_port().await;
    let closed = socket.local_addr().unwrap();
    let mut session = Session::open(&nodes, "a", "b", &nodes.0.spec).await.unwrap();
    let reason = format!(
        "node a cannot connect to {closed} (Connection refused (os error 111)), and node a has no kubelet port"
    );
    assert_eq!(session.connect(|node| (node == "b").then_some(closed)).await, Ok(Route::Relayed(reason)));
    nodes.0.write("small", 0, 1000);
    sync(&mut session, 1).await.unwrap();

    assert_eq!(
        session.connect(|node| Some(if node == "a" { open } else { closed })).await,
        Ok(Route::Direct)
    );
    nodes.0.write("table", 0, 4 * MIB);
    assert!(session.precopy().await.unwrap().sent_bytes >= 4 * MIB);
    assert!(session.progress().done_bytes() >= 4 * MIB && !session.is_committed());
    nodes.0.write("table", MIB, 2 * MIB);
    assert!(sync(&mut session, 2).await.unwrap() >= 2 * MIB);
    assert_eq!(sync(&mut nodes.connected(kubelet_port().await).await, 3).await, Ok(0));
    assert_eq!(nodes.0.activate(), describe(&nodes.0.source));
}

#[tokio::test]
#[ignore = "needs root"]
async fn error_of_the_target_is_not_reported_as_a_lost_connection() {
    let mut nodes = Limited(Nodes::new(), MIB);
    nodes.0.b = Volumes::open(&nodes.0.disk(FsType::Ext4, 16 * MIB)).unwrap();
    nodes.0.write("table", 0, 20 * MIB);
    let result = nodes.connected(kubelet_port().await).await.precopy().await;
    assert!(matches!(result, Err(Error::NoSpace(_))), "{result:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn silent_path_fails_a_pass_but_not_a_commit() {
    let nodes = Limited(Nodes::new(), MIB);
    let path = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = path.local_addr().unwrap();
    let mut server = TcpStream::connect(kubelet_port().await).await.unwrap();
    let mut client = None;
    let preparing = async {
        let mut session = nodes.connected(address).await;
        session.capture().await.unwrap();
        session.prepare(1).await.unwrap();
        session
    };
    let forwarding = async { copy_bidirectional(client.insert(path.accept().await?.0), &mut server).await };
    let mut session = tokio::select! {
        session = preparing => session,
        ended = forwarding => panic!("{ended:?}"),
    };
    tokio::time::pause();
    for _ in 0..25 {
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
    }
    tokio::time::resume();
    session.commit().await.unwrap();
    assert_eq!(session.precopy().await, Err(Error::PeerLost));
}

#[tokio::test]
#[ignore = "needs root"]
async fn peer_cannot_send_requests() {
    let nodes = Limited(Nodes::new(), MIB);
    let (key, identity) = Key::generate().unwrap();
    let mut target = nodes.open("b", "").await.unwrap();
    let mut call = async |requests: Vec<Message>| {
        for request in requests {
            Frame::Message(request).write(&mut target).await.unwrap();
        }
        Frame::read(&mut target).await.unwrap()
    };
    let open = serde_json::json!({"OpenTarget": {"spec": nodes.0.spec, "is_same_node": false, "seed": 0}});
    call(vec![serde_json::from_value(open).unwrap()]).await;
    let response = call(vec![Message::Introduce(Introduction::Listen(identity))]).await;
    let Frame::Message(Message::Identity(identity)) = response else { panic!("{response:?}") };
    let mut source = key.dial(kubelet_port().await, &identity).await.unwrap();
    call(vec![Message::Introduce(Introduction::Accept)]).await;
    Frame::Message(Message::Commit).write(&mut source).await.unwrap();
    let response = call(vec![Message::ReceiveFromPeer]).await;
    assert_eq!(response, Frame::Message(Message::Failed(Error::unexpected_message())));
}
