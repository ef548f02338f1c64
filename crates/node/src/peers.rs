//! The service that other members call. It checks the header of every message, and passes the message on to
//! the service that answers it. So it knows all services that need a cluster ([`Running`]).

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::{Stream, StreamExt};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use crate::leader_transfer::LeaderTransfer;
use crate::maintenance::state_check::StateComparer;
use crate::membership::boots::BootRecord;
use crate::membership::boots::register::Registration;
use crate::membership::changes::Members;
use crate::membership::changes::join;
use crate::membership::discovery::addresses::SenderAddress;
use crate::membership::discovery::hello::{LocalNode, log_id};
use crate::membership::guard::Guard;
use crate::reads::{ClusterReads, ReadIndex};
use crate::relay::{self, RelayHandler};
use crate::writes::Writes;
use bellwether_base::env::Threads;
use bellwether_base::env::net::Remote;
use bellwether_base::env::tls::Certificate;
use bellwether_base::proto::peer as pb;
use bellwether_base::proto::peer::peer_server::{Peer, PeerServer};
use bellwether_base::types::{ClusterId, MemberId, MemberName};
use bellwether_raft::Consensus;
use bellwether_raft::network::ask::{Answer, MAX_QUESTIONS, Question};
use bellwether_raft::network::connection::authority;
use bellwether_raft::network::faults::{LINK_IS_CUT, Link, through};
use bellwether_raft::network::pool::{Lane, PeerRefusal};
use bellwether_raft::network::{MAX_MESSAGE_BYTES, RefusalKind, refusal};
use bellwether_raft::types::vote_from_pb;
use bellwether_raft::view::MemberView;

/// The timeout for the first message of a stream. A peer opens a stream only when it has a message to send.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The refusal of a node that has started on an empty directory.
pub(crate) const NO_CLUSTER_YET: &str = "this node is not a member of a cluster yet";
/// A part of the refusal of a certificate that is for another member.
pub(crate) const CERTIFICATE_MUST_NAME: &str = "must name it";
/// A part of the refusal of a message for another member.
pub(crate) const WRONG_MEMBER: &str = "leads to another member";

/// The refusal of a member that is fenced, or has not started its engine yet.
const NOT_IN_CONSENSUS: &str = "this node takes no part in consensus now";

/// The reply to all messages of members until the node has read its data.
pub fn still_opening() -> Status {
    refusal(RefusalKind::NotReady, "this node still reads its data")
}

/// The services that need a cluster.
pub(crate) struct Running {
    pub consensus: Consensus,
    pub writes: Arc<Writes>,
    pub reads: Arc<ClusterReads>,
    pub leader_transfer: Arc<LeaderTransfer>,
    pub members: Arc<Members>,
    pub registration: Arc<Registration>,
    pub comparer: Arc<StateComparer>,
}

pub(crate) struct PeerService {
    pub local: Arc<LocalNode>,
    pub guard: Arc<Guard>,
    /// Empty until this node is a member of a cluster.
    pub running: Arc<OnceLock<Arc<Running>>>,
    pub relayed: (RelayHandler, Threads),
}

type Reply<T> = Result<Response<T>, Status>;

/// A message that was admitted.
struct Admitted {
    running: Arc<Running>,
    from: MemberId,
    /// The link that injects faults between this node and the sender, if faults are enabled.
    link: Option<Arc<Link>>,
    /// The last entry that the sender has reported as applied.
    applied: Arc<AtomicU64>,
}

impl Admitted {
    /// Responds to one message. The link's faults apply to both the request and the response.
    async fn send_reply<T>(&self, answering: impl Future<Output = Result<T, Status>>) -> Reply<T> {
        let Some(link) = &self.link else { return answering.await.map(Response::new) };
        link.receive.carry(Lane::Control).await;
        let answer = answering.await;
        link.send.carry(Lane::Control).await;
        answer.map(Response::new)
    }

    /// Responds to a transfer, which fails when the link is cut. If it merely stalled, the sender would wait for
    /// it, and send nothing else, long after the link is healed.
    async fn send_transfer_reply<T>(&self, answering: impl Future<Output = Result<T, Status>>) -> Reply<T> {
        let Some(link) = &self.link else { return answering.await.map(Response::new) };
        let answer = link.carry_transfer(answering).await;
        answer.ok_or_else(|| Status::unavailable(LINK_IS_CUT))?.map(Response::new)
    }
}

/// The other end of the connection that a request came on.
struct Sender {
    certificate: Option<Arc<Certificate>>,
    ip: Option<IpAddr>,
}

impl Sender {
    fn of<T>(request: &Request<T>) -> Self {
        let remote = request.extensions().get::<Arc<Remote>>();
        Self {
            certificate: remote.and_then(|remote| remote.certificate.clone()),
            ip: remote.map(|remote| remote.address.ip()),
        }
    }

    /// Checks the certificate of a member. An operator adds a member by its URL. Until the member starts, its
    /// name is made from this URL, and a node that was down at that time still has this name.
    fn check_member_certificate(&self, member: &MemberView, members: &[MemberView]) -> Result<(), Status> {
        if member.has_started() { self.check_certificate(&member.name, &member.url, members) } else { Ok(()) }
    }

    /// A member's certificate is for that member alone: for its name, or for its host, if it names no other
    /// member. Certificates for etcd often have only the host, and members on one host may share them.
    fn check_certificate(&self, name: &MemberName, url: &str, members: &[MemberView]) -> Result<(), Status> {
        let Some(certificate) = &self.certificate else { return Ok(()) };
        let names_another = || members.iter().any(|member| certificate.names(member.name.as_str()));
        if certificate.names(name.as_str()) || (certificate.is_for_host(host_of(url)) && !names_another()) {
            return Ok(());
        }
        let why = format!(
            "the certificate of {name} {CERTIFICATE_MUST_NAME}: {name} as its common name, or among its DNS names, or the host of its URL, {url}, if it names no other member"
        );
        Err(refusal(RefusalKind::WrongAddress, why))
    }
}

fn host_of(url: &str) -> &str {
    let authority = authority(url);
    authority.rsplit_once(':').map_or(authority, |(host, _)| host)
}

impl PeerService {
    /// The gRPC service with the limits of our messages.
    pub(crate) fn server(self) -> PeerServer<Self> {
        PeerServer::new(self)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Admits a message if its sender is not a clone, and only after the sender has recorded this node's boot.
    async fn admit(&self, sender: &Sender, header: Option<&pb::Header>) -> Result<Admitted, Status> {
        let (mut admitted, boot) = self.identify(sender, header)?;
        let url = boot.url.clone();
        let run = boot.run;
        admitted.running.registration.admit_boot(admitted.from, boot).await?;
        admitted.applied = self.guard.boots.applied_by(admitted.from, run);

        let place = SenderAddress { url, ip: sender.ip };
        let (registration, from) = (admitted.running.registration.clone(), admitted.from);
        // With a high RTT, this may outlast the sender's timeout. The task continues, so that the sender's retry
        // benefits.
        let registering =
            tokio::spawn(async move { registration.register_before_answering(from, &place).await });
        registering.await.map_err(|error| Status::unavailable(error.to_string()))??;
        Ok(admitted)
    }

    /// Checks that a message comes from this cluster, and is meant for this member. Also returns the sender's boot,
    /// which is not checked yet.
    fn identify(
        &self,
        sender: &Sender,
        header: Option<&pb::Header>,
    ) -> Result<(Admitted, BootRecord), Status> {
        let header = header.ok_or_else(|| Status::invalid_argument("a peer message without its header"))?;
        self.note_if_unknown_sender(sender, header, false);
        let Some(running) = self.running.get() else {
            let is_member = self.local.identity.lock().member_ids().is_some();
            return Err(refusal(
                RefusalKind::NotReady,
                if is_member { NOT_IN_CONSENSUS } else { NO_CLUSTER_YET },
            ));
        };
        let (name, consensus) = (&self.local.config.name, &running.consensus);
        let (own_cluster, me) = (consensus.options().cluster, consensus.me());
        let (cluster, to) = (ClusterId(header.cluster), MemberId(header.to));
        if cluster != own_cluster {
            let why = format!(
                "{name} belongs to cluster {own_cluster}, the sender to cluster {cluster}: check PEERS or --initial-cluster on both"
            );
            return Err(refusal(RefusalKind::WrongAddress, why));
        }
        if to != me {
            // This node is not at fault if the sender's address for another member leads here.
            if let Some(meant) = consensus.view().member(to).filter(|meant| meant.name != *name) {
                let why = format!("the address of {} {WRONG_MEMBER}, {name}", meant.name);
                return Err(refusal(RefusalKind::WrongAddress, why));
            }
            let why = format!(
                "the message is meant for member {to}; {name} is member {me} now: its directory was replaced, or PEERS is wrong"
            );
            return Err(refusal(RefusalKind::WrongAddress, why));
        }
        let from = MemberId(header.from);
        let view = consensus.view();
        if let Some(member) = view.member(from) {
            sender.check_member_certificate(member, &view.members)?;
        }
        let link = consensus.peer(from).and_then(|peer| peer.link().cloned());
        Ok((
            Admitted { running: running.clone(), from, link, applied: Arc::default() },
            BootRecord::of_sender(header),
        ))
    }

    /// A call from another cluster, or from a member that this node does not know, is evidence for the guard.
    fn note_if_unknown_sender(&self, sender: &Sender, header: &pb::Header, is_in_its_settings: bool) {
        let consensus = self.running.get().map(|running| &running.consensus);
        let is_member = consensus.is_some_and(|it| {
            it.options().cluster.0 == header.cluster && it.peer(MemberId(header.from)).is_some()
        });
        if !is_member {
            self.guard.note_stranger(header, sender.ip, is_in_its_settings);
        }
    }
}

async fn first_message<T>(messages: &mut Streaming<T>) -> Result<Option<T>, Status> {
    let first = tokio::time::timeout(FIRST_MESSAGE_TIMEOUT, messages.message()).await;
    first.map_err(|_| Status::deadline_exceeded("a stream without a message"))?
}

/// Passes on or logs what peers refuse.
pub(crate) async fn watch_refusals(
    registration: Arc<Registration>,
    mut refusals: mpsc::UnboundedReceiver<PeerRefusal>,
) {
    let mut last_logged = None;
    while let Some(refusal) = refusals.recv().await {
        match refusal.kind {
            RefusalKind::CopiedDirectory | RefusalKind::TooOld => {
                registration.note_refusal(refusal.peer, refusal.kind, &refusal.why)
            }
            // The peer has just started or is stopping, which is not worth a warning.
            RefusalKind::NotReady => tracing::debug!(peer = %refusal.peer, "peer refused: {}", refusal.why),
            RefusalKind::WrongAddress | RefusalKind::CommittedIsMissing => {
                // Repeated every heartbeat.
                if last_logged.as_ref() != Some(&refusal.why) {
                    tracing::warn!(peer = %refusal.peer, "peer refused: {}", refusal.why);
                    last_logged = Some(refusal.why);
                }
            }
        }
    }
}

/// `None` if the lab has dropped the request or its response. Pings measure the real network, so the lab lets
/// them pass.
async fn handle_question(admitted: Arc<Admitted>, question: pb::Question) -> Option<pb::Answer> {
    let running = &admitted.running;
    let link = admitted.link.as_ref().filter(|_| !matches!(question.question, Some(Question::Ping(_))));
    if let Some(link) = link {
        link.receive.deliver(Lane::Control).await?;
    }
    let answer = match question.question {
        Some(Question::Ping(ping)) => {
            admitted.applied.fetch_max(ping.applied, Ordering::Relaxed);
            running.consensus.note_ping(admitted.from, ping);
            Answer::Pong(pb::Done {})
        }
        Some(Question::Heartbeat(message)) => {
            admitted.applied.fetch_max(message.applied, Ordering::Relaxed);
            match running.consensus.server().heartbeat(message).await {
                Ok(reply) => Answer::Heartbeat(reply),
                Err(status) => Answer::Failed(status.message().to_owned()),
            }
        }
        Some(Question::ReadIndex(question)) => Answer::ReadIndex(read_index(&admitted, question).await),
        Some(Question::Forward(writes)) => Answer::Forward(running.writes.submit_forwarded(writes).await),
        None => Answer::Failed("the request is unknown to this version".to_owned()),
    };
    if let Some(link) = link {
        link.send.deliver(Lane::Control).await?;
    }
    Some(pb::Answer { id: question.id, answer: Some(answer) })
}

async fn read_index(admitted: &Admitted, question: pb::ReadIndexRequest) -> pb::ReadIndexReply {
    let vote = question.vote.and_then(|vote| vote_from_pb(Some(vote)).ok());
    match admitted.running.reads.read_index_for(admitted.from, vote).await {
        Ok(ReadIndex { index, lease_clock_ms }) => {
            let read = Some(pb::LogId { term: 0, index });
            pb::ReadIndexReply { read, lease_clock_ms, refused: String::new() }
        }
        Err(why) => pb::ReadIndexReply { read: None, lease_clock_ms: 0, refused: why },
    }
}

impl Peer for PeerService {
    async fn hello(&self, request: Request<pb::HelloRequest>) -> Reply<pb::HelloReply> {
        let (sender, message) = (Sender::of(&request), request.into_inner());
        if let Some(header) = &message.header {
            self.note_if_unknown_sender(&sender, header, message.is_in_settings);
        }
        let reply =
            self.guard.handle_hello(self.running.get().map(|running| &running.consensus), &message).await;
        let is_leaving = || refusal(RefusalKind::NotReady, "it is leaving its cluster".to_owned());
        reply.map(Response::new).ok_or_else(is_leaving)
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Reply<pb::JoinReply> {
        let (sender, message) = (Sender::of(&request), request.into_inner());
        let running = self.running.get();
        if let Some(name) = message.me.as_ref().and_then(|me| MemberName::parse(&me.name).ok()) {
            let members = running.map_or_else(Vec::new, |running| running.consensus.view().members);
            sender.check_certificate(&name, &message.url, &members)?;
        }
        let members = running.map(|running| &*running.members);
        Ok(Response::new(join::handle_join(members, message, sender.ip).await))
    }

    async fn check_start(&self, request: Request<pb::RegisterRequest>) -> Reply<pb::Done> {
        let (sender, message) = (Sender::of(&request), request.into_inner());
        let (Admitted { running, from, .. }, last) = self.identify(&sender, message.header.as_ref())?;
        running.registration.check_peer_boot(from, &last, &message).await?;
        Ok(Response::new(pb::Done {}))
    }

    async fn register(&self, request: Request<pb::RegisterRequest>) -> Reply<pb::RegisterReply> {
        let (sender, message) = (Sender::of(&request), request.into_inner());
        let (Admitted { running, from, .. }, last) = self.identify(&sender, message.header.as_ref())?;
        running.registration.register(from, last, &message).await.map(Response::new)
    }

    type AppendStream = Pin<Box<dyn Stream<Item = Result<pb::AppendReply, Status>> + Send>>;

    async fn append(&self, request: Request<Streaming<pb::AppendRequest>>) -> Reply<Self::AppendStream> {
        let (sender, mut messages) = (Sender::of(&request), request.into_inner());
        let Some(first) = first_message(&mut messages).await? else {
            return Ok(Response::new(Box::pin(futures::stream::empty())));
        };
        let Admitted { running, link, applied, .. } = self.admit(&sender, first.header.as_ref()).await?;
        let messages = futures::stream::iter([Ok(first)]).chain(messages).inspect(move |message| {
            applied.fetch_max(message.as_ref().map_or(0, |message| message.applied), Ordering::Relaxed);
        });
        let messages = through(link.clone(), |link| &link.receive, Lane::Bulk, Box::pin(messages));
        let replies = running.consensus.server().append(messages);
        Ok(Response::new(Box::pin(through(link, |link| &link.send, Lane::Control, Box::pin(replies)))))
    }

    type AskStream = Pin<Box<dyn Stream<Item = Result<pb::Answer, Status>> + Send>>;

    async fn ask(&self, request: Request<Streaming<pb::Question>>) -> Reply<Self::AskStream> {
        let (sender, mut questions) = (Sender::of(&request), request.into_inner());
        let Some(first) = first_message(&mut questions).await? else {
            return Ok(Response::new(Box::pin(futures::stream::empty())));
        };
        let admitted = Arc::new(self.admit(&sender, first.header.as_ref()).await?);
        // A broken stream ends the input; the sender then opens another one.
        let questions = questions.scan((), |(), question| std::future::ready(question.ok()));
        let answers = questions.map(move |question| handle_question(admitted.clone(), question));
        Ok(Response::new(Box::pin(
            answers.buffer_unordered(MAX_QUESTIONS).filter_map(std::future::ready).map(Ok),
        )))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Reply<pb::VoteReply> {
        let (sender, message) = (Sender::of(&request), request.into_inner());
        let admitted = self.admit(&sender, message.header.as_ref()).await?;
        admitted.send_reply(admitted.running.consensus.server().vote(message)).await
    }

    async fn pre_vote(&self, request: Request<pb::VoteRequest>) -> Reply<pb::VoteReply> {
        let (sender, message) = (Sender::of(&request), request.into_inner());
        let admitted = self.admit(&sender, message.header.as_ref()).await?;
        admitted.send_reply(admitted.running.consensus.server().pre_vote(message)).await
    }

    async fn transfer_leader(&self, request: Request<pb::TransferRequest>) -> Reply<pb::TransferReply> {
        let (sender, message) = (Sender::of(&request), request.into_inner());
        let admitted = self.admit(&sender, message.header.as_ref()).await?;
        admitted.send_reply(admitted.running.consensus.server().transfer_leader(message)).await
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotPart>>,
    ) -> Reply<pb::SnapshotReply> {
        let (sender, mut parts) = (Sender::of(&request), request.into_inner());
        let Some(pb::SnapshotPart { part: Some(pb::snapshot_part::Part::Header(header)), .. }) =
            first_message(&mut parts).await?
        else {
            return Err(Status::invalid_argument("a snapshot without its header"));
        };
        let admitted = self.admit(&sender, header.header.as_ref()).await?;
        admitted
            .send_transfer_reply(admitted.running.consensus.server().install_snapshot(header, parts))
            .await
    }

    type FetchSnapshotStream = Pin<Box<dyn Stream<Item = Result<pb::SnapshotPart, Status>> + Send>>;

    async fn fetch_snapshot(
        &self,
        request: Request<Streaming<pb::FetchRequest>>,
    ) -> Reply<Self::FetchSnapshotStream> {
        let (sender, mut messages) = (Sender::of(&request), request.into_inner());
        let first = first_message(&mut messages).await?.unwrap_or_default();
        // The sender has no boot ID yet. Its boot is checked once it has a database again.
        let (Admitted { running, from, .. }, _) = self.identify(&sender, first.header.as_ref())?;
        if running.consensus.view().member(from).is_none() {
            return Err(Status::permission_denied(format!(
                "it knows no member {from}, so this node was removed, or has not finished joining"
            )));
        }
        let parts = running.consensus.server().fetch_snapshot(from, first.at_least, messages).await?;
        Ok(Response::new(Box::pin(parts)))
    }

    async fn state_hash(&self, request: Request<pb::StateHashRequest>) -> Reply<pb::StateHashReply> {
        let (sender, message) = (Sender::of(&request), request.into_inner());
        let admitted = self.admit(&sender, message.header.as_ref()).await?;
        let at = log_id(message.at.unwrap_or_default());
        let answer = admitted.running.comparer.checks.hash_at(at, message.format);
        admitted.send_reply(async { Ok(pb::StateHashReply { result: Some(answer) }) }).await
    }

    async fn change_members(
        &self,
        request: Request<pb::ChangeMembersRequest>,
    ) -> Reply<pb::ChangeMembersReply> {
        let (sender, message) = (Sender::of(&request), request.into_inner());
        let admitted = self.admit(&sender, message.header.as_ref()).await?;
        let members = &admitted.running.members;
        admitted.send_reply(async { Ok(members.handle_forwarded_change(message).await) }).await
    }

    type RelayStream = Pin<Box<dyn Stream<Item = Result<pb::RelayPart, Status>> + Send>>;

    async fn relay(&self, request: Request<pb::RelayRequest>) -> Reply<Self::RelayStream> {
        let (sender, message) = (Sender::of(&request), request.into_inner());
        // Admission may write to the disk, and a node whose disk hangs must still report that.
        let (Admitted { running, from, .. }, _) = self.identify(&sender, message.header.as_ref())?;
        if running.consensus.peer(from).is_none() {
            return Err(Status::permission_denied("it does not know this node as a member"));
        }
        // The sender may be open while this node is protected, as in the middle of an upgrade.
        let config = &self.local.config;
        let is_outsider = |client: IpAddr| {
            let is_on_a_node = client.is_loopback() || Some(client) == sender.ip.map(|ip| ip.to_canonical());
            config.keeps_clients_out() && !config.verifies_clients() && !is_on_a_node
        };
        Ok(Response::new(Box::pin(relay::answer(
            &self.relayed,
            &running.writes.store,
            &is_outsider,
            message,
        )?)))
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;

    use super::*;
    use bellwether_base::env::tls::issue;
    use bellwether_base::types::Incarnation;

    #[test]
    fn a_certificate_names_a_member_or_its_host() {
        let issued = issue::self_signed("node-4", &["10.0.0.4".to_owned()]).expect("a certificate");
        let certificate = CertificateDer::from_pem_slice(issued.certificate.as_bytes()).expect("PEM");
        let certificate = Certificate::new(&[certificate], true).expect("it can be read");
        let sender = Sender { certificate: Some(Arc::new(certificate)), ip: None };
        let name = MemberName::parse("10.0.0.4-4000").expect("a name");
        let added = MemberView { name, incarnation: Incarnation::NONE, ..MemberView::default() };
        assert!(sender.check_member_certificate(&added, &[]).is_ok());
        let started = MemberView { incarnation: Incarnation(uuid::Uuid::from_u128(1)), ..added };
        assert!(sender.check_member_certificate(&started, &[]).is_err());
        let here = MemberView { url: "https://10.0.0.4:2380".to_owned(), ..started.clone() };
        let other = |name| MemberView { name: MemberName::parse(name).expect("a name"), ..here.clone() };
        assert!(
            sender.check_member_certificate(&here, &[here.clone(), other("another")]).is_ok(),
            "it is for this host"
        );
        assert!(
            sender.check_member_certificate(&here, &[here.clone(), other("node-4")]).is_err(),
            "it is the other member's"
        );
        let name = MemberName::parse("node-4").expect("a name");
        assert!(sender.check_member_certificate(&MemberView { name, ..started }, &[]).is_ok());
    }
}
