use super::{
    hello::{Channel, Hello, HelloReply, MAGIC, PROTOCOL},
    *,
};
use crate::{net::tls::self_signed, url::Url};
use quorate_config::tls::{Allowed, TlsSettings};
use quorate_core::{
    cluster::{admission::Announced, auto_join::JoinReply},
    command::{COMMAND_BYTES, Member},
    consensus::{ForwardMessage, Message, Proposal, RaftMessage},
    storage::codec,
    types::{LogIndex, Now, RequestId, Term, WallMs},
};
use quorate_wire::frame::{FRAME_BYTES, Frame};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    sync::mpsc,
};

const HOUR_MS: u64 = 3_600_000;
/// Long enough that a busy machine closes no connection.
const SILENCE: Duration = Duration::from_secs(30);

struct TestPeer {
    transport: Transport,
    roster: Arc<Mutex<Roster>>,
    events: mpsc::UnboundedReceiver<PeerEvent>,
    address: std::net::SocketAddr,
    listener: Option<TcpListener>,
}

async fn peer(member: u64, fresh: bool, started: &[u64]) -> TestPeer {
    peer_with_silence(member, fresh, started, SILENCE).await
}

async fn peer_with_silence(member: u64, fresh: bool, started: &[u64], silence: Duration) -> TestPeer {
    peer_with_roster(
        member,
        fresh,
        silence,
        Roster {
            announced: Announced {
                started: started.iter().copied().map(MemberId).collect(),
                ..Announced::default()
            },
            ..Roster::default()
        },
    )
    .await
}

async fn peer_with_roster(member: u64, fresh: bool, silence: Duration, roster: Roster) -> TestPeer {
    let known = Arc::new(Mutex::new(roster.clone()));
    let (sender, events) = mpsc::unbounded_channel();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (current, newest) = (Arc::clone(&known), roster);
    let settings = PeerSettings {
        cluster: ClusterId(1),
        member: MemberId(member),
        incarnation: Incarnation(1),
        process: member,
        fresh: Arc::new(AtomicBool::new(fresh)),
        ping_interval: Duration::from_millis(50),
        silence,
        deliver: Arc::new(move |event| {
            let sender = sender.clone();
            Box::pin(async move { drop(sender.send(event)) })
        }),
        peer_urls: vec![format!("http://{address}")],
        roster: Arc::new(move || current.lock().unwrap().clone()),
        newest_roster: Arc::new(move || {
            let answer = if newest.members.is_empty() { Err("no leader".into()) } else { Ok(newest.clone()) };
            Box::pin(async move { answer })
        }),
        answer: Arc::new(|question| Box::pin(async move { [b"about ", &question[..]].concat() })),
        sponsor: Arc::new(|_, _| Box::pin(async { JoinReply::Spent })),
        describe: Arc::new(|_| unreachable!("no process starts")),
        token: None,
        has_leader: Arc::new(|| false),
        version_page: "{}".into(),
        observations: Observations::default(),
        traffic: Traffic::default(),
        clocks: MemberClocks::new(MemberId(member), now_of(member)),
        tls: PeerTls::default(),
    };
    let transport = Transport::new(settings);
    transport.open();
    TestPeer { transport, roster: known, events, address, listener: Some(listener) }
}

impl TestPeer {
    fn serve(&mut self) -> tokio::task::AbortHandle {
        tokio::spawn(self.transport.clone().serve(self.listener.take().unwrap(), false)).abort_handle()
    }
}

/// The clocks of the members differ by hours.
fn now_of(member: u64) -> Now {
    let now = Clock.now();
    Now { wall: WallMs(now.wall.0 + member * HOUR_MS), ..now }
}

fn configuration(peers: &[&TestPeer]) -> Configuration {
    let mut configuration = Configuration::default();
    for peer in peers {
        let member = peer.transport.0.settings.member;
        configuration.voters.insert(member);
        configuration.peer_urls.insert(member, vec![format!("http://{}", peer.address)]);
    }
    configuration
}

fn heartbeat(from: u64, to: u64, round: u64) -> Envelope {
    Envelope {
        from: MemberId(from),
        to: MemberId(to),
        term: Term(1),
        message: Message::Raft(RaftMessage::Heartbeat {
            commit: Default::default(),
            receipts: Default::default(),
            replicated: LogIndex(0),
            round,
        }),
    }
}

/// Sends heartbeats until one arrives, because messages queued before the connection is established are
/// dropped.
async fn exchange(from: &TestPeer, to: &mut TestPeer) -> Envelope {
    let own = from.transport.0.settings.member.0;
    let other = to.transport.0.settings.member.0;
    let mut pause = tokio::time::interval(Duration::from_millis(5));
    loop {
        tokio::select! {
            event = to.events.recv() => match event.unwrap() {
                PeerEvent::Received(envelope) => return envelope,
                other => panic!("{other:?}"),
            },
            _ = pause.tick() => from.transport.send(heartbeat(own, other, 7)),
        }
    }
}

#[tokio::test]
async fn members_exchange_messages() {
    let mut a = peer(1, false, &[]).await;
    let mut b = peer(2, false, &[]).await;
    a.serve();
    b.serve();
    let both = configuration(&[&a, &b]);
    a.transport.configure(&both);
    b.transport.configure(&both);
    assert_eq!(exchange(&a, &mut b).await, heartbeat(1, 2, 7));
    assert_eq!(exchange(&b, &mut a).await, heartbeat(2, 1, 7));
}

#[tokio::test]
async fn one_direction_of_connections_is_enough() {
    let mut a = peer(1, false, &[]).await;
    let mut b = peer(2, false, &[]).await;
    b.serve();
    a.transport.configure(&configuration(&[&a, &b]));
    assert_eq!(exchange(&a, &mut b).await, heartbeat(1, 2, 7));
    assert_eq!(exchange(&b, &mut a).await, heartbeat(2, 1, 7));
}

#[tokio::test]
async fn a_late_step_and_a_wrong_status_are_named() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let urls = [format!("http://{}", listener.local_addr().unwrap())];
    for (response, reason) in [
        ("", "timed out after 2s during the HTTP upgrade"),
        ("HTTP/1.1 404 Not Found\r\n\r\n", "cannot mix members of Quorate and etcd"),
        ("HTTP/1.1 426 Upgrade Required\r\n\r\n", "a proxy must pass on the headers"),
    ] {
        let respond = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(response.as_bytes()).await.unwrap();
            read_all(stream).await
        };
        let tls = PeerTls::default();
        let request = hello::JoinRequest::Identify(Vec::new());
        let error = tokio::join!(request_join(&urls, &tls, &request), respond).0.unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn a_member_knows_the_clocks_of_connected_members() {
    let member = |id| quorate_core::command::Member {
        id: MemberId(id),
        name: String::new(),
        peer_urls: Vec::new(),
        client_urls: Vec::new(),
        is_learner: false,
    };
    let known = Roster { members: vec![member(1), member(2)], ..Roster::default() };
    let a = peer_with_roster(1, false, SILENCE, known.clone()).await;
    let mut b = peer_with_roster(2, false, SILENCE, known).await;
    b.serve();
    let clocks = [&a, &b].map(|peer| peer.transport.0.settings.clocks.clone());
    let hours = |clocks: &MemberClocks| {
        [1, 2].map(|id| (clocks.of(MemberId(id)).0 - now_of(0).wall.0 + HOUR_MS / 2) / HOUR_MS)
    };
    assert_eq!(hours(&clocks[1]), [2, 2], "without a connection, the clocks are assumed to be equal");
    a.transport.configure(&configuration(&[&a, &b]));
    exchange(&a, &mut b).await;
    assert_eq!(hours(&clocks[1]), [1, 2]);
}

#[tokio::test]
async fn a_member_connects_only_after_its_incarnation_is_durable() {
    let mut starting = peer(1, true, &[]).await;
    let mut other = peer(2, false, &[]).await;
    starting.transport.0.is_open.send_replace(false);
    starting.serve();
    other.serve();
    let members = configuration(&[&starting, &other]);
    starting.transport.configure(&members);
    other.transport.configure(&members);
    let too_early = tokio::time::timeout(Duration::from_millis(200), exchange(&starting, &mut other)).await;
    assert!(too_early.is_err(), "the peer has received a message");
    // The member ends before its first write, and starts again with the same incarnation.
    let again = PeerIdentity { process: 9, ..starting.transport.identity() };
    assert_eq!(other.transport.admit(&again, &[]), Ok(()));
    starting.transport.open();
    exchange(&starting, &mut other).await;
}

#[tokio::test]
async fn a_closed_connection_is_reported() {
    let a = peer(1, false, &[]).await;
    let mut b = peer(2, false, &[]).await;
    b.serve();
    a.transport.configure(&configuration(&[&a, &b]));
    exchange(&a, &mut b).await;
    a.transport.configure(&Configuration::default());
    loop {
        match b.events.recv().await.unwrap() {
            PeerEvent::Closed(member) => {
                assert_eq!(member, MemberId(1));
                return;
            }
            PeerEvent::Received(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_member_that_lost_its_data_is_rejected_when_it_connects() {
    let mut wiped = peer(1, true, &[]).await;
    let mut healthy = peer(2, false, &[1]).await;
    healthy.serve();
    wiped.transport.configure(&configuration(&[&wiped, &healthy]));
    let Some(PeerEvent::Banned(reason)) = wiped.events.recv().await else {
        panic!("the connection was accepted")
    };
    assert!(reason.contains("member remove 1"), "{reason}");
    assert!(healthy.events.try_recv().is_err(), "the healthy member received a message");
}

#[tokio::test]
async fn a_member_that_lost_its_data_is_rejected_when_it_accepts() {
    let mut wiped = peer(1, true, &[]).await;
    let healthy = peer(2, false, &[1]).await;
    wiped.serve();
    healthy.transport.configure(&configuration(&[&wiped, &healthy]));
    loop {
        match wiped.events.recv().await.unwrap() {
            PeerEvent::Banned(reason) => return assert!(reason.contains("member remove 1"), "{reason}"),
            PeerEvent::Closed(_) => {}
            other => panic!("the member without data received {other:?}"),
        }
    }
}

/// Member 2 accepts member 1 while it has no state. Then its state arrives. Returns the rejection of member 1.
async fn rejection_after_the_state_arrives(is_fresh: bool, announced: Announced) -> PeerEvent {
    let mut suspect = peer(1, is_fresh, &[]).await;
    let own = Member {
        id: MemberId(2),
        name: String::new(),
        peer_urls: Vec::new(),
        client_urls: Vec::new(),
        is_learner: false,
    };
    let members = Roster { members: vec![own], ..Roster::default() };
    let mut restored =
        peer_with_roster(2, false, SILENCE, Roster { awaits_state: true, ..members.clone() }).await;
    restored.serve();
    suspect.transport.configure(&configuration(&[&suspect, &restored]));
    exchange(&suspect, &mut restored).await;

    *restored.roster.lock().unwrap() = Roster { announced, ..members };
    suspect.transport.send(heartbeat(1, 2, u64::MAX));
    let rejection = loop {
        let event = tokio::time::timeout(SILENCE, suspect.events.recv()).await.expect("the connection stays");
        if let Some(event @ (PeerEvent::Banned(_) | PeerEvent::Dismissed(_))) = event {
            break event;
        }
    };
    while let Ok(event) = restored.events.try_recv() {
        assert_ne!(event, PeerEvent::Received(heartbeat(1, 2, u64::MAX)));
    }
    rejection
}

#[tokio::test]
async fn a_member_that_gets_its_state_rejects_a_wiped_peer_that_is_connected() {
    let announced = Announced { started: [MemberId(1)].into(), ..Announced::default() };
    let rejection = rejection_after_the_state_arrives(true, announced).await;
    assert!(matches!(rejection, PeerEvent::Banned(_)), "{rejection:?}");
}

#[tokio::test]
async fn a_removed_member_is_informed_when_it_connects() {
    let roster = Roster { removed: [MemberId(1)].into(), ..Roster::default() };
    let mut healthy = peer_with_roster(2, false, SILENCE, roster).await;
    let mut removed = peer(1, false, &[]).await;
    healthy.serve();
    removed.transport.configure(&configuration(&[&removed, &healthy]));
    assert_eq!(removed.events.recv().await, Some(PeerEvent::Removed));
    assert!(healthy.events.try_recv().is_err(), "the healthy member received a message");
}

#[tokio::test]
async fn a_connected_peer_is_reached_at_the_urls_in_its_hello() {
    for old_address in [None, Some("http://127.0.0.1:1")] {
        let mut new = peer(1, false, &[]).await;
        let mut lagging = peer(2, false, &[]).await;
        new.serve();
        lagging.serve();
        // The log of the second member has an old address of the first, or none.
        let mut old = configuration(&[&lagging]);
        old.peer_urls.extend(old_address.map(|url| (MemberId(1), vec![url.to_owned()])));
        lagging.transport.configure(&old);
        new.transport.configure(&configuration(&[&new, &lagging]));
        exchange(&lagging, &mut new).await;
    }
}

#[tokio::test]
async fn a_moved_peer_is_reached_before_the_log_has_its_urls() {
    let mut moved = peer(1, false, &[]).await;
    let mut other = peer(2, false, &[]).await;
    moved.serve();
    other.serve();
    let mut old = configuration(&[&moved, &other]);
    old.peer_urls.insert(MemberId(1), vec!["http://127.0.0.1:1".into()]);
    other.transport.configure(&old);
    moved.transport.configure(&old);
    exchange(&other, &mut moved).await;
}

#[tokio::test]
async fn a_peer_with_one_silent_address_is_reached() {
    let a = peer(1, false, &[]).await;
    let mut b = peer(2, false, &[]).await;
    b.serve();
    // The backlog is full with one connection that is never accepted, so the next connection is not answered.
    let silent = TcpSocket::new_v4().unwrap();
    silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let silent = silent.listen(0).unwrap();
    let address = silent.local_addr().unwrap();
    let _first = TcpStream::connect(address).await.unwrap();
    let urls = [address, b.address].map(|address| Url::parse(&format!("http://{address}")).unwrap());
    assert!(request_members(&urls, &PeerTls::default()).await.is_ok());
    let mut both = configuration(&[&a, &b]);
    both.peer_urls.insert(MemberId(2), urls.map(|url| url.to_string()).into());
    a.transport.configure(&both);
    exchange(&a, &mut b).await;
}

#[tokio::test]
async fn a_peer_with_a_rejected_certificate_receives_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let own = |allowed| {
        let settings = TlsSettings { allowed, ..TlsSettings::default() };
        let settings =
            self_signed::with_own(settings, folder.path(), &Url::list(["https://127.0.0.1:1"]).unwrap(), 1)
                .unwrap();
        PeerTls::new(&settings, true).unwrap()
    };
    let mut b = peer(2, false, &[]).await;
    let settings =
        PeerSettings { tls: own(Allowed::Names(vec!["member".into()])), ..b.transport.0.settings.clone() };
    let transport = Transport::new(settings);
    transport.open();
    tokio::spawn(transport.serve(b.listener.take().unwrap(), true));
    let urls = [Url::parse(&format!("https://{}", b.address)).unwrap()];
    let tls = own(Allowed::All);
    let expected = "no certificate was presented, allowed are the common names [\"member\"]";
    assert_eq!(request_members(&urls, &tls).await, Ok(JoinReply::Wait(expected.into())));
    let (mut stream, _) = tls.connect(&urls, SILENCE, &reach::Step::default()).await.unwrap();
    upgrade(&mut stream).await;
    stream.write_all(&hello(1, 2)).await.unwrap();
    let (reply, _) = codec::decode::<HelloReply>(PROTOCOL, &read_all(stream).await, 4_096).unwrap();
    assert_eq!(reply, HelloReply::Rejected(expected.into()));
    let stranger = Transport::new(PeerSettings { tls, ..b.transport.0.settings.clone() });
    assert!(ask(&stranger, &urls, b"you".into()).await.is_err(), "its question must not be answered");
}

#[tokio::test]
async fn a_question_of_the_console_is_answered() {
    let a = peer(1, false, &[]).await;
    let mut b = peer(2, false, &[]).await;
    b.serve();
    let urls = [Url::parse(&format!("http://{}", b.address)).unwrap()];
    assert_eq!(ask(&a.transport, &urls, b"you".into()).await, Ok(b"about you".into()));
}

#[tokio::test]
async fn a_moved_peer_is_reached_at_its_new_address() {
    let a = peer(1, false, &[]).await;
    let mut b = peer(2, false, &[]).await;
    b.serve();
    let moved = configuration(&[&a, &b]);
    let mut before = moved.clone();
    before.peer_urls.insert(MemberId(2), vec!["http://127.0.0.1:1".into()]);
    a.transport.configure(&before);
    a.transport.configure(&moved);
    exchange(&a, &mut b).await;
}

async fn request_members(urls: &[Url], tls: &PeerTls) -> Result<JoinReply, String> {
    let urls = Vec::from_iter(urls.iter().map(ToString::to_string));
    request_join(&urls, tls, &hello::JoinRequest::Join(None)).await
}

#[tokio::test]
async fn a_request_for_the_members_is_answered() {
    let member = quorate_core::command::Member {
        id: MemberId(5),
        name: "n".into(),
        peer_urls: vec!["http://a:1".into()],
        client_urls: Vec::new(),
        is_learner: true,
    };
    let known = Roster { members: vec![member], ..Roster::default() };
    for (roster, expected) in [
        (known.clone(), JoinReply::Accepted(known.describe(ClusterId(1)))),
        (Roster::default(), JoinReply::Wait("no leader".into())),
    ] {
        let mut peer = peer_with_roster(1, false, SILENCE, roster).await;
        peer.serve();
        assert_eq!(
            request_members(&[Url::parse(&format!("http://{}", peer.address)).unwrap()], &PeerTls::default())
                .await,
            Ok(expected)
        );
    }
}

#[tokio::test]
async fn a_frame_far_above_the_default_request_limit_arrives() {
    let a = peer(1, false, &[]).await;
    let mut b = peer(2, false, &[]).await;
    b.serve();
    a.transport.configure(&configuration(&[&a, &b]));
    exchange(&a, &mut b).await;
    let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 0 };
    let proposal = Proposal { request, command: vec![7; 24 << 20].into() };
    let forward = Envelope {
        from: MemberId(1),
        to: MemberId(2),
        term: Term(1),
        message: Message::Forward(ForwardMessage::Request(vec![proposal])),
    };
    let mut pause = tokio::time::interval(Duration::from_millis(500));
    loop {
        tokio::select! {
            event = b.events.recv() => match event.unwrap() {
                PeerEvent::Received(envelope) if matches!(envelope.message, Message::Forward(_)) => {
                    return assert!(envelope == forward);
                }
                PeerEvent::Received(_) => {}
                other => panic!("{other:?}"),
            },
            // Sent repeatedly, because messages queued before the bulk connection is established are dropped.
            _ = pause.tick() => a.transport.send(forward.clone()),
        }
    }
}

/// Accepts a connection as member 2, and sends nothing after the hello.
async fn accept_as_member_2(mut stream: TcpStream) -> (TcpStream, Channel) {
    read_head(&mut stream).await;
    stream.write_all(b"HTTP/1.1 101 Switching Protocols\r\n\r\n").await.unwrap();
    let mut bytes = vec![0; MAGIC.len()];
    stream.read_exact(&mut bytes).await.unwrap();
    let mut frame = Vec::new();
    let hello = loop {
        match codec::decode::<Hello>(PROTOCOL, &frame, 4_096) {
            Ok((hello, _)) => break hello,
            Err(_) => assert!(stream.read_buf(&mut frame).await.unwrap() > 0, "a hello"),
        }
    };
    let identity = PeerIdentity { member: MemberId(2), process: 2, ..hello.from };
    let mut reply = Vec::new();
    codec::encode(PROTOCOL, &HelloReply::Accepted(identity), &mut reply);
    stream.write_all(&reply).await.unwrap();
    (stream, hello.channel)
}

#[tokio::test]
async fn a_peer_that_stops_reading_is_reconnected() {
    let a = peer_with_silence(1, false, &[], Duration::from_millis(100)).await;
    let mut b = peer(2, false, &[]).await;
    let listener = b.listener.take().unwrap();
    a.transport.configure(&configuration(&[&a, &b]));
    let (sender, mut accepted) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            // On a busy machine, the peer may give up a handshake. That must end only this task.
            let (stream, _) = listener.accept().await.unwrap();
            let sender = sender.clone();
            tokio::spawn(async move { drop(sender.send(accept_as_member_2(stream).await)) });
        }
    });
    // These connections stay open and are never read.
    let mut stuck = Vec::new();
    let mut pause = tokio::time::interval(Duration::from_millis(5));
    while stuck.iter().filter(|(_, channel)| *channel == Channel::Bulk).count() < 2 {
        tokio::select! {
            connection = accepted.recv() => stuck.push(connection.unwrap()),
            _ = pause.tick() => {
                let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 0 };
                let message = Message::Forward(ForwardMessage::Request(vec![Proposal {
                    request,
                    command: vec![7; 1 << 20].into(),
                }]));
                a.transport.send(Envelope { from: MemberId(1), to: MemberId(2), term: Term(1), message });
            }
        }
    }
}

#[tokio::test]
async fn unacknowledged_data_has_a_timeout() {
    let (client, server) = {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (TcpStream::connect(address).await.unwrap(), listener.accept().await.unwrap().0)
    };
    for stream in [client, server] {
        peer_tls::prepare(&stream, Duration::from_millis(1_500)).unwrap();
        assert_eq!(
            socket2::SockRef::from(&stream).tcp_user_timeout().unwrap(),
            Some(Duration::from_millis(1_500))
        );
    }
}

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    head
}

async fn upgrade(stream: &mut (impl AsyncRead + AsyncWriteExt + Unpin)) {
    stream.write_all(b"GET /quorate/peer HTTP/1.1\r\nupgrade: quorate\r\n\r\n").await.unwrap();
    assert!(read_head(stream).await.starts_with("HTTP/1.1 101 "));
}

async fn connect(to: &TestPeer, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(to.address).await.unwrap();
    upgrade(&mut stream).await;
    stream.write_all(bytes).await.unwrap();
    stream
}

/// All bytes that the other side sends until it closes.
async fn read_all(mut stream: impl AsyncRead + Unpin) -> Vec<u8> {
    let mut bytes = Vec::new();
    // A reset also closes the connection.
    let _ = stream.read_to_end(&mut bytes).await;
    bytes
}

fn hello(cluster: u64, to: u64) -> Vec<u8> {
    let from = PeerIdentity {
        cluster: ClusterId(cluster),
        member: MemberId(9),
        release: "0".into(),
        incarnation: Incarnation(1),
        process: 9,
        ..PeerIdentity::default()
    };
    let mut bytes = MAGIC.to_vec();
    codec::encode(
        PROTOCOL,
        &Hello { from, to: MemberId(to), channel: Channel::Control, peer_urls: Vec::new() },
        &mut bytes,
    );
    bytes
}

#[tokio::test]
async fn connections_of_other_protocols_are_closed() {
    let a = peer(1, false, &[]).await;
    let mut b = peer(2, false, &[]).await;
    b.serve();
    for bytes in [
        &b"GET /version HTTP/1.1\r\n\r\n"[..],
        &[0x16, 3, 1, 2, 0, 1],
        &[0xff; 64],
        b"QUORATE\n\xff\xff\xff\xff\0\0\0\0\0",
    ] {
        assert!(read_all(connect(&b, bytes).await).await.is_empty(), "no response to {bytes:?}");
    }
    a.transport.configure(&configuration(&[&a, &b]));
    exchange(&a, &mut b).await;
}

#[tokio::test]
async fn a_peer_of_another_cluster_is_rejected_with_the_reason() {
    let mut b = peer(2, false, &[]).await;
    b.serve();
    for (hello, expected) in [
        (hello(77, 2), "cluster ID mismatch"),
        (hello(1, 3), "this URL belongs to member 2, not to member 3"),
    ] {
        let bytes = read_all(connect(&b, &hello).await).await;
        let (HelloReply::Rejected(reason), _) = codec::decode::<HelloReply>(PROTOCOL, &bytes, 4_096).unwrap()
        else {
            panic!("the connection was accepted")
        };
        assert!(reason.contains(expected), "{reason}");
    }
}

#[tokio::test]
async fn another_protocol_is_rejected_with_a_reply_that_its_sender_can_read() {
    let mut b = peer(2, false, &[]).await;
    b.serve();
    for (sent, read, words) in [(3, PROTOCOL, "format version 3 is newer than 2"), (1, 1, "stop all members")]
    {
        let mut bytes = MAGIC.to_vec();
        codec::encode(sent, &"a hello of another form", &mut bytes);
        let bytes = read_all(connect(&b, &bytes).await).await;
        let (reply, _) = codec::decode::<HelloReply>(read, &bytes, 4_096).unwrap();
        let HelloReply::Rejected(reason) = reply else { panic!("the connection was accepted") };
        assert!(reason.contains(words), "{reason}");
    }
}

#[tokio::test]
async fn an_oversized_command_ends_the_connection() {
    let mut b = peer(2, false, &[]).await;
    b.serve();
    let request = RequestId { member: MemberId(9), incarnation: Incarnation(1), sequence: 0 };
    let proposal = Proposal { request, command: vec![0; COMMAND_BYTES + 1].into() };
    let forward = Envelope {
        from: MemberId(9),
        to: MemberId(2),
        term: Term(1),
        message: Message::Forward(ForwardMessage::Request(vec![proposal])),
    };
    let mut bytes = hello(1, 2);
    codec::encode(PROTOCOL, &Frame::Message(forward), &mut bytes);
    let (mut reader, mut writer) = connect(&b, &[]).await.into_split();
    let writing = async { drop(writer.write_all(&bytes).await) };
    let mut received = Vec::new();
    // A reset also closes the connection.
    let _ = tokio::join!(writing, reader.read_to_end(&mut received));
    assert_eq!(b.events.recv().await, Some(PeerEvent::Closed(MemberId(9))), "the command was delivered");
}

#[tokio::test]
async fn an_oversized_frame_and_a_newer_protocol_end_the_connection() {
    let mut b = peer(2, false, &[]).await;
    b.serve();
    let length = u32::try_from(FRAME_BYTES + 1).unwrap().to_le_bytes();
    let mut newer = Vec::new();
    codec::encode(PROTOCOL + 1, &0_u8, &mut newer);
    for bad in [[&length[..], &[0; 5]].concat(), newer] {
        let bytes = read_all(connect(&b, &[hello(1, 2), bad].concat()).await).await;
        let (answer, taken) = codec::decode::<HelloReply>(PROTOCOL, &bytes, 4_096).unwrap();
        assert!(matches!(answer, HelloReply::Accepted(_)) && taken == bytes.len());
        assert_eq!(b.events.recv().await, Some(PeerEvent::Closed(MemberId(9))));
    }
}

#[tokio::test]
async fn a_peer_that_is_silent_after_its_hello_is_disconnected() {
    let mut b = peer_with_silence(2, false, &[], Duration::from_millis(1)).await;
    b.serve();
    let bytes = read_all(connect(&b, &hello(1, 2)).await).await;
    let (answer, taken) = codec::decode::<HelloReply>(PROTOCOL, &bytes, 4_096).unwrap();
    assert!(matches!(answer, HelloReply::Accepted(_)) && taken == bytes.len());
    assert_eq!(b.events.recv().await, Some(PeerEvent::Closed(MemberId(9))));
}

#[tokio::test]
async fn a_message_with_a_foreign_id_ends_the_connection() {
    let mut b = peer(2, false, &[]).await;
    b.serve();
    let mut bytes = hello(1, 2);
    codec::encode(PROTOCOL, &Frame::Message(heartbeat(1, 2, 0)), &mut bytes);
    read_all(connect(&b, &bytes).await).await;
    assert_eq!(
        b.events.recv().await,
        Some(PeerEvent::Closed(MemberId(9))),
        "the forged heartbeat was delivered"
    );
}
