//! The program `raftctl` itself, against a server in this process: the requests of each command,
//! its output and exit code, and failover to other endpoints.

use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};

use raft_api::EtcdError;
use raft_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use raft_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use raft_api::etcdserverpb::request_op::Request;
use raft_api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, CompactionRequest, Compare, DeleteRangeRequest, Member,
    MemberListRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use raft_api::tonic::Status;
use raft_net::{Keyring, Tls};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpSocket;
use tokio::process::Command;

use crate::server::{Fault, Received, Server};

/// How a command ended.
struct Ended {
    code: i32,
    stdout: String,
    stderr: String,
}

struct Raftctl(Command);

impl Raftctl {
    /// The program with an empty environment, so that variables of the test process have no effect.
    fn new(arguments: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftctl"));
        command.env_clear().args(arguments).stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        Self(command)
    }

    fn with_variable(mut self, name: &str, value: &str) -> Self {
        self.0.env(name, value);
        self
    }

    async fn run(self) -> Ended {
        self.run_with_input(b"").await
    }

    async fn run_with_input(mut self, input: &[u8]) -> Ended {
        let mut child = self.0.spawn().expect("the program was built");
        let mut stdin = child.stdin.take().expect("it is piped");
        // A command that does not read its input may have exited already.
        let _ = stdin.write_all(input).await;
        drop(stdin);
        let Output { status, stdout, stderr } = child.wait_with_output().await.expect("it ran");
        Ended {
            code: status.code().expect("it ended by itself"),
            stdout: String::from_utf8(stdout).expect("these tests print text"),
            stderr: String::from_utf8(stderr).expect("errors are text"),
        }
    }
}

/// Runs a command against a healthy server; returns its requests and its output.
async fn run(arguments: &[&str]) -> (Vec<Received>, String) {
    run_with_input(arguments, b"").await
}

async fn run_with_input(arguments: &[&str], input: &[u8]) -> (Vec<Received>, String) {
    let server = Server::start().await;
    let endpoint = server.endpoint();
    let arguments = [&["--endpoints", &endpoint], arguments].concat();
    let ended = Raftctl::new(&arguments).run_with_input(input).await;
    assert_eq!((ended.code, &ended.stderr[..]), (0, ""), "{arguments:?}");
    (server.received(), ended.stdout)
}

/// Runs a command against several endpoints.
async fn run_at(endpoints: &[&str], arguments: &[&str]) -> Ended {
    let endpoints = endpoints.join(",");
    Raftctl::new(&[&["--endpoints", &endpoints], arguments].concat()).run().await
}

/// An address that refuses connections for as long as the socket lives: bound, never listening.
fn refusing() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    let address = socket.local_addr().expect("it is bound").to_string();
    (socket, address)
}

fn put_of(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

fn range_of(key: &'static str, range_end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() }
}

#[tokio::test]
async fn put_sends_key_value_and_its_options() {
    let (received, printed) = run(&["put", "k", "v"]).await;
    assert_eq!(received, [Received::Put(put_of("k", "v"))]);
    assert_eq!(printed, "OK\n");

    let (received, printed) = run(&["put", "k", "-5", "--lease", "1f", "--prev-kv"]).await;
    assert_eq!(
        received,
        [Received::Put(PutRequest { lease: 0x1f, prev_kv: true, ..put_of("k", "-5") })]
    );
    assert_eq!(printed, "OK\nk\nstored\n");

    let (received, _) = run(&["put", "k", "--ignore-value", "--ignore-lease"]).await;
    let expected = PutRequest { ignore_value: true, ignore_lease: true, ..put_of("k", "") };
    assert_eq!(received, [Received::Put(expected)]);
}

/// The output of a failed command is not a value.
#[tokio::test]
async fn put_refuses_an_empty_standard_input() {
    let server = Server::start().await;
    let endpoint = server.endpoint();
    let ended = Raftctl::new(&["--endpoints", &endpoint, "put", "k"]).run_with_input(b"").await;
    assert!(ended.code != 0 && ended.stderr.contains("empty"), "{}", ended.stderr);
    assert!(server.received().is_empty());
}

#[tokio::test]
async fn put_without_a_value_stores_its_standard_input_byte_for_byte() {
    let (received, _) = run_with_input(&["put", "k"], b"two\nlines\n\xff").await;
    let expected = PutRequest { value: (&b"two\nlines\n\xff"[..]).into(), ..put_of("k", "") };
    assert_eq!(received, [Received::Put(expected)]);
}

#[tokio::test]
async fn get_turns_every_way_to_name_keys_into_a_range() {
    for (arguments, range_end) in [
        (&["get", "a"][..], ""),
        (&["get", "a", "c"], "c"),
        (&["get", "a", "--prefix"], "b"),
        (&["get", "a", "--from-key"], "\0"),
    ] {
        let (received, printed) = run(arguments).await;
        assert_eq!(received, [Received::Range(range_of("a", range_end))], "{arguments:?}");
        assert_eq!(printed, "a\nstored\n");
    }
    let (received, _) = run(&["get", "", "--prefix"]).await;
    assert_eq!(received, [Received::Range(range_of("\0", "\0"))]);
}

#[tokio::test]
async fn get_passes_on_its_options() {
    let check = async |options: &[&str], expected: RangeRequest| {
        let (received, printed) = run(&[&["get", "a"], options].concat()).await;
        assert_eq!(received, [Received::Range(expected)], "{options:?}");
        printed
    };
    let all = range_of("a", "");
    check(&["--limit", "5", "--rev", "7"], RangeRequest { limit: 5, revision: 7, ..all.clone() })
        .await;
    check(&["--consistency", "s"], RangeRequest { serializable: true, ..all.clone() }).await;
    check(&["--consistency=l"], all.clone()).await;
    check(&["--keys-only"], RangeRequest { keys_only: true, ..all.clone() }).await;
    let counted = RangeRequest { count_only: true, ..all.clone() };
    assert_eq!(check(&["--count-only"], counted).await, "1\n");
    assert_eq!(check(&["--print-value-only"], all).await, "stored\n");
}

#[tokio::test]
async fn get_joins_the_parts_of_a_stream() {
    let (received, printed) = run(&["get", "a", "--stream"]).await;
    assert_eq!(received, [Received::Range(range_of("a", ""))]);
    assert_eq!(printed, "a\nstored\na\nstored\n");
    assert_eq!(run(&["get", "a", "--stream", "--count-only"]).await.1, "2\n");
}

#[tokio::test]
async fn get_sorts_by_its_options() {
    let check = async |options: &[&str], order: SortOrder, target: SortTarget| {
        let (received, _) = run(&[&["get", "a"], options].concat()).await;
        let (sort_order, sort_target) = (order.into(), target.into());
        let expected = RangeRequest { sort_order, sort_target, ..range_of("a", "") };
        assert_eq!(received, [Received::Range(expected)], "{options:?}");
    };
    check(&["--sort-by", "modify"], SortOrder::Ascend, SortTarget::Mod).await;
    check(&["--sort-by=VERSION", "--order=DESCEND"], SortOrder::Descend, SortTarget::Version).await;
    check(&["--sort-by=CREATE", "--order=ASCEND"], SortOrder::Ascend, SortTarget::Create).await;
    check(&["--sort-by=VALUE"], SortOrder::Ascend, SortTarget::Value).await;
    check(&["--order=descend"], SortOrder::Descend, SortTarget::Key).await;
    // The store holds its keys in this order, so nothing has to be sorted.
    check(&["--sort-by=KEY", "--order=ASCEND"], SortOrder::None, SortTarget::Key).await;
}

#[tokio::test]
async fn del_sends_a_range_and_prints_how_many() {
    let delete = |range_end: &'static str, prev_kv| {
        let (key, range_end) = ("a".into(), range_end.into());
        Received::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv })
    };
    let (received, printed) = run(&["del", "a"]).await;
    assert_eq!((received, &printed[..]), (vec![delete("", false)], "1\n"));
    let (received, printed) = run(&["del", "a", "--prefix", "--prev-kv"]).await;
    assert_eq!((received, &printed[..]), (vec![delete("b", true)], "1\na\nstored\n"));
    let (received, _) = run(&["del", "a", "--from-key"]).await;
    assert_eq!(received, [delete("\0", false)]);
    let (received, _) = run(&["del", "a", "c"]).await;
    assert_eq!(received, [delete("c", false)]);
}

#[tokio::test]
async fn txn_sends_its_standard_input_as_one_request() {
    let input = b"mod(\"a\") > \"0\"\n\nput a \"b c\"\n\nget a\n\n";
    let op = |request| RequestOp { request: Some(request) };
    let expected = TxnRequest {
        compare: vec![Compare {
            result: CompareResult::Greater.into(),
            target: CompareTarget::Mod.into(),
            key: "a".into(),
            target_union: Some(TargetUnion::ModRevision(0)),
            ..Compare::default()
        }],
        success: vec![op(Request::RequestPut(put_of("a", "b c")))],
        failure: vec![op(Request::RequestRange(range_of("a", "")))],
    };
    let (received, printed) = run_with_input(&["txn"], input).await;
    assert_eq!(received, [Received::Txn(expected.clone())]);
    assert_eq!(printed, "SUCCESS\n");

    let server = Server::start().await;
    let arguments = ["--endpoints", &server.endpoint(), "txn", "-i"];
    let ended = Raftctl::new(&arguments).run_with_input(input).await;
    assert_eq!(server.received(), [Received::Txn(expected)]);
    let questions =
        "compares:\nsuccess requests (get, put, del):\nfailure requests (get, put, del):\n";
    assert_eq!((&ended.stdout[..], &ended.stderr[..]), ("SUCCESS\n", questions));
}

#[tokio::test]
async fn compact_sends_a_revision_under_both_of_its_names() {
    let (received, printed) = run(&["compact", "7"]).await;
    assert_eq!(received, [Received::Compact(CompactionRequest { revision: 7, physical: false })]);
    assert_eq!(printed, "compacted revision 7\n");
    let (received, _) = run(&["compaction", "7", "--physical"]).await;
    assert_eq!(received, [Received::Compact(CompactionRequest { revision: 7, physical: true })]);
}

#[tokio::test]
async fn member_list_is_linearizable_by_default() {
    let (received, _) = run(&["member", "list"]).await;
    assert_eq!(received, [Received::MemberList(MemberListRequest { linearizable: true })]);
    let (received, printed) = run(&["member", "list", "--consistency=s", "-w", "json"]).await;
    assert_eq!(received, [Received::MemberList(MemberListRequest { linearizable: false })]);
    let header = "{\"header\":{\"cluster_id\":1,\"member_id\":2,\"revision\":3,\"raft_term\":4}}\n";
    assert_eq!(printed, header);
}

#[tokio::test]
async fn version_sends_no_request() {
    let (received, printed) = run(&["version"]).await;
    assert_eq!(received, []);
    let expected = format!("raftctl version: {}\nAPI version: 3.7\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(printed, expected);
}

#[tokio::test]
async fn status_calls_every_endpoint_and_reports_unreachable_ones() {
    // Like etcd, these servers send neither their name nor their version with the status.
    let members = vec![Member { id: 2, name: "n2".to_owned(), ..Member::default() }];
    let one = Server::start().await.with_members(members.clone());
    let two = Server::start().await.with_members(members);
    let (_socket, away) = refusing();
    let endpoints = [&one.endpoint()[..], &away, &two.endpoint()];
    for (command, more) in [(&["endpoint", "status"][..], ""), (&["status"], ", n2, ")] {
        let ended = run_at(&endpoints, command).await;
        let row = format!("2, 3.6.14, , 0 B, 0 B, 0%, 0 B, true, false, 0, 0, 0, , , false{more}");
        assert_eq!(ended.stdout, format!("{}, {row}\n{}, {row}\n", endpoints[0], endpoints[2]));
        let start = format!("error: {away}: cannot connect: ");
        assert!(ended.stderr.starts_with(&start), "{}", ended.stderr);
        assert_eq!(ended.code, 1);
    }
    let list = Received::MemberList(MemberListRequest { linearizable: false });
    assert_eq!(one.received(), [Received::Status, Received::Status, list]);
    assert_eq!(two.received(), one.received());
}

#[tokio::test]
async fn only_commands_that_read_use_the_local_member_list_without_a_quorum() {
    let other = Server::start().await;
    let member = Member { id: 1, client_urls: vec![other.endpoint()], ..Member::default() };
    let first = Server::start().await.with_members(vec![member]);
    for command in [&["status", "--cluster"][..], &["endpoint", "--cluster", "status"]] {
        let first = first.clone().with_fault(Fault::Refuse(EtcdError::NoLeader.into()));
        let ended = run_at(&[&first.endpoint()], command).await;
        assert!(ended.stdout.starts_with(&format!("{}, 2, ", other.endpoint())), "{command:?}");
        assert!(ended.stderr.contains("no leader") && ended.stderr.contains("may be outdated"));
        assert_eq!(ended.code, 1);
    }
    let first = first.with_fault(Fault::Refuse(EtcdError::NoLeader.into()));
    assert_eq!(run_at(&[&first.endpoint()], &["defrag", "--cluster"]).await.code, 1);
    assert!(!other.received().contains(&Received::Defragment));
}

#[tokio::test]
async fn flags_win_over_variables_that_set_the_same_thing() {
    let server = Server::start().await;
    let raftctl = Raftctl::new(&["--endpoints", &server.endpoint(), "get", "a", "--hex=false"])
        // This name is too long to be sent to a name server.
        .with_variable("ETCDCTL_DISCOVERY_SRV", &"x".repeat(300))
        .with_variable("RAFTCTL_HEX", "true");
    let ended = raftctl.run().await;
    assert_eq!((ended.code, &ended.stdout[..]), (0, "a\nstored\n"), "{}", ended.stderr);
}

#[tokio::test]
async fn status_of_the_cluster_asks_the_members_wherever_they_are() {
    let other = Server::start().await;
    let member = |id, client_urls| Member { id, client_urls, ..Member::default() };
    let members = vec![
        member(1, vec![format!("http://{}", other.endpoint())]),
        member(0x2f, Vec::new()),
        member(3, vec!["ftp://db3:21".to_owned()]),
    ];
    let first = Server::start().await.with_members(members);
    let ended = run_at(&[&first.endpoint()], &["endpoint", "status", "--cluster"]).await;
    assert_eq!(first.received(), [Received::MemberList(MemberListRequest { linearizable: true })]);
    assert_eq!(other.received(), [Received::Status]);
    assert!(ended.stdout.starts_with(&format!("http://{}, 2, ", other.endpoint())));
    let expected = "error: member 2f has no client address yet\nerror: member 3 at ftp://db3:21: \
                    unknown scheme `ftp`: expected host:port, https://host:port, or unix:///path\n";
    assert_eq!((ended.code, &ended.stderr[..]), (1, expected));
}

#[tokio::test]
async fn health_is_a_linearizable_read_and_no_alarm() {
    let (received, printed) = run(&["endpoint", "health"]).await;
    let expected =
        [Received::Range(range_of("health", "")), Received::Alarm(AlarmRequest::default())];
    assert_eq!(received, expected);
    assert!(printed.contains(" is healthy: successfully committed proposal: took = "), "{printed}");

    // A refusal to read the key also shows that the endpoint works.
    let server = Server::start().await;
    let server = server.with_fault(Fault::Refuse(EtcdError::PermissionDenied.into()));
    assert_eq!(run_at(&[&server.endpoint()], &["endpoint", "health"]).await.code, 0);
}

#[tokio::test]
async fn one_sick_endpoint_makes_the_exit_code_1_and_hides_no_healthy_one() {
    let alarm = AlarmMember { member_id: 0x2e, alarm: AlarmType::Nospace.into() };
    let full = Server::start().await.with_alarm(alarm);
    let lost = Server::start().await.with_fault(Fault::Refuse(EtcdError::NoLeader.into()));
    let well = Server::start().await;
    let endpoints = [&full.endpoint()[..], &lost.endpoint(), &well.endpoint()];
    let ended = run_at(&endpoints, &["endpoint", "health"]).await;
    let lines: Vec<_> = ended.stderr.lines().collect();
    let failed = "is unhealthy: failed to commit proposal:";
    assert_eq!(lines[0], format!("{} {failed} active alarms: NOSPACE on member 2e", endpoints[0]));
    let reason = "etcdserver: no leader (Unavailable)";
    assert_eq!(lines[1], format!("{} {failed} {reason}", endpoints[1]));
    assert_eq!((ended.code, &lines[2..]), (1, &["error: 2 of 3 endpoints are not healthy"][..]));
    // As with etcdctl, standard output has only the healthy endpoints.
    assert!(ended.stdout.starts_with(&format!("{} is healthy", endpoints[2])), "{}", ended.stdout);
    assert_eq!(ended.stdout.lines().count(), 1);
}

#[tokio::test]
async fn a_read_goes_on_to_the_next_endpoint_if_the_first_fails() {
    let (_socket, away) = refusing();
    let well = Server::start().await;
    let ended = run_at(&[&away, &well.endpoint()], &["get", "a"]).await;
    assert_eq!((ended.code, &ended.stdout[..]), (0, "a\nstored\n"), "{}", ended.stderr);
    for fault in [
        Fault::Refuse(EtcdError::NoLeader.into()),
        Fault::Refuse(Status::unavailable("shutting down")),
        Fault::HangUp,
        Fault::Hang,
    ] {
        let text = format!("{fault:?}");
        let first = Server::start().await.with_fault(fault);
        let second = Server::start().await;
        let endpoints = [&first.endpoint()[..], &second.endpoint()];
        let ended = run_at(&endpoints, &["get", "a", "--command-timeout", "4s"]).await;
        assert_eq!((ended.code, &ended.stdout[..]), (0, "a\nstored\n"), "{text} {}", ended.stderr);
        assert_eq!((first.received().len(), second.received().len()), (1, 1), "{text}");
    }
}

#[tokio::test]
async fn a_read_that_is_answered_with_an_error_has_its_answer() {
    let first = Server::start().await.with_fault(Fault::Refuse(EtcdError::Compacted.into()));
    let second = Server::start().await;
    let endpoints = [&first.endpoint()[..], &second.endpoint()];
    let ended = run_at(&endpoints, &["get", "a", "--rev", "1"]).await;
    let text = "etcdserver: mvcc: required revision has been compacted (OutOfRange)";
    assert_eq!(ended.stderr, format!("error: {}: {text}\n", endpoints[0]));
    assert_eq!((ended.code, second.received().len()), (1, 0));
}

#[tokio::test]
async fn a_write_goes_on_to_the_next_endpoint_if_there_is_no_connection() {
    let (_socket, away) = refusing();
    let well = Server::start().await;
    let never = Server::start().await;
    let endpoints = [&away[..], &well.endpoint(), &never.endpoint()];
    let ended = run_at(&endpoints, &["put", "k", "v"]).await;
    assert_eq!((ended.code, &ended.stdout[..]), (0, "OK\n"), "{}", ended.stderr);
    assert_eq!(well.received(), [Received::Put(put_of("k", "v"))]);
    assert_eq!(never.received(), []);
}

#[tokio::test]
async fn a_write_goes_on_to_the_next_endpoint_if_a_member_has_no_leader() {
    let isolated = Server::start().await.with_fault(Fault::Refuse(EtcdError::NoLeader.into()));
    let well = Server::start().await;
    let ended = run_at(&[&isolated.endpoint(), &well.endpoint()], &["put", "k", "v"]).await;
    assert_eq!((ended.code, &ended.stdout[..]), (0, "OK\n"), "{}", ended.stderr);
    assert_eq!(well.received(), [Received::Put(put_of("k", "v"))]);

    let isolated = isolated.with_fault(Fault::Refuse(EtcdError::NoLeader.into()));
    let ended = run_at(&[&isolated.endpoint()], &["put", "k", "v"]).await;
    let end = "etcdserver: no leader (Unavailable); the write was not applied\n";
    assert!(ended.stderr.ends_with(end), "{}", ended.stderr);
}

#[tokio::test]
async fn a_write_that_may_have_been_sent_is_never_sent_again() {
    for command in [&["put", "k", "v"][..], &["del", "k"], &["compact", "1"], &["txn"]] {
        for fault in [
            Fault::Refuse(EtcdError::Timeout.into()),
            Fault::Refuse(Status::unavailable("shutting down")),
            Fault::HangUp,
        ] {
            check_sent_once(command, fault).await;
        }
    }
    check_sent_once(&["put", "k", "v", "--command-timeout", "4s"], Fault::Hang).await;
}

/// Checks that a write which meets a fault at the first endpoint never reaches the second.
async fn check_sent_once(command: &[&str], fault: Fault) {
    let text = format!("{command:?} {fault:?}");
    let first = Server::start().await.with_fault(fault);
    let second = Server::start().await;
    let endpoints = format!("{},{}", first.endpoint(), second.endpoint());
    let raftctl = Raftctl::new(&[command, &["--endpoints", &endpoints]].concat());
    let ended = raftctl.run_with_input(b"\nput k v\n\n").await;
    assert_eq!((first.received().len(), second.received().len()), (1, 0), "{text}");
    assert_eq!((ended.code, &ended.stdout[..]), (1, ""), "{text}");
    let start = format!("error: {}: ", first.endpoint());
    let end = "; the write may or may not have been applied, so check before you retry\n";
    assert!(ended.stderr.starts_with(&start), "{text} {}", ended.stderr);
    assert!(ended.stderr.ends_with(end), "{text} {}", ended.stderr);
}

#[tokio::test]
async fn a_transaction_that_only_reads_is_a_read() {
    let first = Server::start().await.with_fault(Fault::Refuse(EtcdError::NoLeader.into()));
    let second = Server::start().await;
    let endpoints = format!("{},{}", first.endpoint(), second.endpoint());
    let ended = Raftctl::new(&["txn", "--endpoints", &endpoints])
        .run_with_input(b"mod(\"a\") > 0\n\nget a\n\nget b\n")
        .await;
    assert_eq!((ended.code, &ended.stdout[..]), (0, "SUCCESS\n"), "{}", ended.stderr);
    assert_eq!((first.received().len(), second.received().len()), (1, 1));
}

#[tokio::test]
async fn if_no_endpoint_answers_all_are_named() {
    let ((_first, first), (_second, second)) = (refusing(), refusing());
    let ended = run_at(&[&first, &second], &["put", "k", "v"]).await;
    let lines: Vec<_> = ended.stderr.lines().collect();
    assert_eq!(lines[0], "error: all 2 endpoints failed:");
    assert!(lines[1].starts_with(&format!("  {first}: cannot connect: ")), "{}", lines[1]);
    assert!(lines[2].starts_with(&format!("  {second}: cannot connect: ")), "{}", lines[2]);
    assert!(lines[2].ends_with("; the write was not applied"), "{}", lines[2]);
    assert_eq!((ended.code, &ended.stdout[..]), (1, ""));
}

#[tokio::test]
async fn wrong_input_ends_with_2_before_anything_is_sent() {
    let server = Server::start().await;
    let endpoint = server.endpoint();
    let raftctl = Raftctl::new(&["--endpoints", &endpoint, "txn"]);
    let ended = raftctl.run_with_input(b"mod(\"a\") > 0\n\nput a\n").await;
    let expected = "error: standard input: line 3: missing value\n";
    assert_eq!((ended.code, &ended.stderr[..]), (2, expected));
    for arguments in [
        &["frobnicate"][..],
        &["get"],
        &["get", "a", "--prefix", "--from-key"],
        &["put", "a", "b", "--lease", "xyz"],
        &["get", "a", "-w", "yaml"],
        &["get", "a", "--command-timeout", "0s"],
    ] {
        let ended = run_at(&[&endpoint], arguments).await;
        assert_eq!((ended.code, &ended.stdout[..]), (2, ""), "{arguments:?}");
        assert!(ended.stderr.starts_with("error: "), "{arguments:?} {}", ended.stderr);
    }
    let ended = run_at(&["localhost"], &["get", "a"]).await;
    assert!(ended.stderr.contains("missing port: expected host:port"), "{}", ended.stderr);
    assert_eq!(server.received(), []);
}

#[tokio::test]
async fn the_environment_stands_in_for_options_ours_before_that_of_etcd() {
    let (ours, theirs) = (Server::start().await, Server::start().await);
    let run = async |variables: &[(&str, &str)], arguments: &[&str]| {
        let raftctl = Raftctl::new(&[&["get", "a"], arguments].concat());
        let with =
            |raftctl: Raftctl, (name, value): &(&str, &str)| raftctl.with_variable(name, value);
        let ended = variables.iter().fold(raftctl, with).run().await;
        assert_eq!(ended.code, 0, "{variables:?} {}", ended.stderr);
        (ours.received().len(), theirs.received().len(), ended.stdout)
    };
    let (ours_at, theirs_at) = (&ours.endpoint()[..], &theirs.endpoint()[..]);
    let stored = "a\nstored\n".to_owned();
    let both = [("RAFTCTL_ENDPOINTS", ours_at), ("ETCDCTL_ENDPOINTS", theirs_at)];
    assert_eq!(run(&both, &[]).await, (1, 0, stored.clone()));
    assert_eq!(run(&both[1..], &[]).await, (1, 1, stored.clone()));
    let empty = [("RAFTCTL_ENDPOINTS", ""), ("ETCDCTL_ENDPOINTS", theirs_at)];
    assert_eq!(run(&empty, &[]).await, (1, 2, stored.clone()));
    // The command line wins over both.
    assert_eq!(run(&both, &["--endpoints", theirs_at]).await, (1, 3, stored));
    let json = [("RAFTCTL_ENDPOINTS", ours_at), ("ETCDCTL_WRITE_OUT", "json")];
    let (_, _, printed) = run(&json, &[]).await;
    assert!(printed.starts_with("{\"header\":"), "{printed}");
}

#[tokio::test]
async fn an_answer_larger_than_a_message_usually_is_arrives() {
    let server = Server::start().await.with_value(vec![b'x'; 5 << 20].into());
    let ended = run_at(&[&server.endpoint()], &["get", "a", "--print-value-only"]).await;
    assert_eq!((ended.code, ended.stdout.len()), (0, (5 << 20) + 1), "{}", ended.stderr);
}

#[tokio::test]
async fn help_explains_the_exit_codes_and_shows_examples() {
    let ended = Raftctl::new(&["--help"]).run().await;
    assert_eq!(ended.code, 0);
    for part in ["Exit codes:", "Examples:", "RAFTCTL_ENDPOINTS", "ETCDCTL_ENDPOINTS"] {
        assert!(ended.stdout.contains(part), "{part}");
    }
    for command in ["put", "get", "del", "txn", "compact"] {
        let ended = Raftctl::new(&[command, "--help"]).run().await;
        assert!(ended.stdout.contains("Example"), "{command}");
    }
}

/// Writes an authority and a certificate for this machine that it signed: `ca`, `crt` and `key`.
fn certify(directory: &Path) -> Result<[String; 3], Box<dyn std::error::Error>> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate()?;
    let authority = params.self_signed(&key)?.pem();
    let issuer = Issuer::new(params, key);
    let (params, key) = (CertificateParams::new(["127.0.0.1".to_owned()])?, KeyPair::generate()?);
    let certificate = params.signed_by(&key, &issuer)?.pem();
    let files = ["ca", "crt", "key"].map(|name| directory.join(name));
    for (file, text) in files.iter().zip([authority, certificate, key.serialize_pem()]) {
        fs::write(file, text)?;
    }
    Ok(files.map(|file| file.display().to_string()))
}

/// A TLS server is trusted if its CA is given by option or by variable, or if verification is off.
/// It gets the client certificate that it requires.
#[tokio::test]
async fn servers_with_tls_are_verified_and_shown_a_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let [authority, certificate, key] = certify(dir.path()).unwrap();
    let keyring = Keyring::open(Tls::mutual(&certificate, &key, &authority)).unwrap();
    let server = Server::start_with(Some(keyring)).await;
    let endpoint = format!("--endpoints=https://{}", server.endpoint());
    let trusted = format!("--cacert={authority}");
    let (shown, key) = (format!("--cert={certificate}"), format!("--key={key}"));
    for arguments in [
        &["get", "k", &endpoint, &trusted, &shown, &key][..],
        &["get", "k", &endpoint, "--insecure-skip-tls-verify", &shown, &key],
    ] {
        let ended = Raftctl::new(arguments).run().await;
        assert_eq!((ended.code, &ended.stderr[..]), (0, ""), "{arguments:?}");
    }
    let by_variable = Raftctl::new(&["get", "k", &endpoint, &shown, &key]);
    assert_eq!(by_variable.with_variable("ETCDCTL_CACERT", &authority).run().await.code, 0);
    assert_eq!(server.received().len(), 3);

    let without_certificate = Raftctl::new(&["get", "k", &endpoint, &trusted]).run().await;
    assert_eq!(without_certificate.code, 1);
    let other = tempfile::tempdir().unwrap();
    let other = format!("--cacert={}", certify(other.path()).unwrap()[0]);
    let wary = Raftctl::new(&["get", "k", &endpoint, &other, &shown, &key]).run().await;
    assert!(wary.stderr.contains("has an invalid signature"), "{}", wary.stderr);
    let nowhere = Raftctl::new(&["get", "k", &endpoint, "--cacert=/nowhere"]).run().await;
    assert!(nowhere.stderr.contains("cannot read /nowhere: No such file"), "{}", nowhere.stderr);
    assert_eq!(server.received().len(), 3);
}

#[tokio::test]
async fn a_client_with_tls_options_sends_nothing_to_a_plaintext_server() {
    let dir = tempfile::tempdir().unwrap();
    let [authority, certificate, key] = certify(dir.path()).unwrap();
    let plain = Server::start().await;
    let (bare, url) = (plain.endpoint(), format!("http://{}", plain.endpoint()));
    for (endpoint, remedy) in [(&url, "use an https:// endpoint"), (&bare, "use http://")] {
        for (name, value) in
            [("ETCDCTL_CACERT", &*authority), ("RAFTCTL_INSECURE_SKIP_TLS_VERIFY", "true")]
        {
            let put = Raftctl::new(&["put", "k", "v", "--endpoints", endpoint]);
            let ended = put.with_variable(name, value).run().await;
            assert!(ended.code == 1 && ended.stderr.contains(remedy), "{}", ended.stderr);
        }
    }

    let keyring = Keyring::open(Tls::mutual(&certificate, &key, &authority)).unwrap();
    let secure = Server::start_with(Some(keyring)).await;
    let secure_url = format!("https://{}", secure.endpoint());
    let options = ["--cacert", &authority, "--cert", &certificate, "--key", &key];
    let status = [&options[..], &["endpoint", "status", "--cluster"]].concat();
    for (client_urls, code) in [(vec![url.clone()], 1), (vec![url, secure_url.clone()], 0)] {
        secure.clone().with_members(vec![Member { id: 1, client_urls, ..Member::default() }]);
        let ended = run_at(&[&secure_url], &status).await;
        assert_eq!(ended.code, code, "{}", ended.stderr);
    }
    assert_eq!(plain.received(), []);
}

#[tokio::test]
async fn a_client_without_tls_options_is_told_that_the_server_needs_them() {
    let dir = tempfile::tempdir().unwrap();
    let [authority, certificate, key] = certify(dir.path()).unwrap();
    let keyring = Keyring::open(Tls::mutual(&certificate, &key, &authority)).unwrap();
    let server = Server::start_with(Some(keyring)).await;
    for command in [&["put", "k", "v"][..], &["endpoint", "health"]] {
        let Ended { stdout, stderr, .. } = run_at(&[&server.endpoint()], command).await;
        let printed = stdout + &stderr;
        assert!(printed.contains("requires TLS") && printed.contains("--cacert"), "{printed}");
    }
}
