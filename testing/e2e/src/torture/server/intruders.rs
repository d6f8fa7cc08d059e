//! Clients without rights, which try every member all the time and must get nothing.
//!
//! They have no token, a forged one, or that of a user without a role. Their watches and backups
//! stay open, because a member may serve them only once it has caught up.

use std::sync::Arc;
use std::time::Duration;

use raft_api::etcdserverpb::WatchCreateRequest;
use raft_api::etcdserverpb::watch_request::RequestUnion;
use raft_api::tonic::Status;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::calls::{Connection, send};
use super::{PREFIX, Server, all_keys};
use crate::Client;
use crate::torture::history::{Request, Step};
use crate::torture::stage::linger;

/// The user without a role.
pub(in crate::torture) const GUEST: &str = "guest";

/// How long an intruder waits for an answer: longer than a member with a new disk does.
const PATIENCE: Duration = Duration::from_secs(8);

/// What an intruder tries to get.
const PRIZES: [&str; 5] = ["keys", "a write", "a transaction", "events", "a backup"];

pub(super) fn start(server: &Arc<Server>, tasks: &mut JoinSet<()>) {
    for (member, root) in server.root.iter().enumerate().take(server.stage.size) {
        let guest = Arc::new(Connection::new(root.anonymous.clone(), GUEST));
        for (number, prize) in (0..).zip(PRIZES) {
            let (server, guest) = (Arc::clone(server), Arc::clone(&guest));
            let mut random = server.stage.random(100 + 10 * member as u64 + number);
            tasks.spawn(async move {
                loop {
                    let (who, client) = match random.below(4) {
                        0 => ("a forged token", guest.anonymous.with_token("abcdefghijklmnop.7")),
                        1 => {
                            // This call logs the guest in, if its token is not valid any more.
                            _ = guest.call(|it| async move { it.read_local("none").await }).await;
                            ("no role", guest.client())
                        }
                        _ => ("no token", guest.anonymous.clone()),
                    };
                    let journal = &server.stage.journal;
                    match timeout(PATIENCE, gets(client, prize)).await {
                        Ok(Ok(true)) => {
                            journal.violation(format!(
                                "n{} gave {prize} to a client with {who}",
                                member + 1
                            ));
                        }
                        Ok(Err(error)) if is_refusal(&error) => journal.record().intrusions += 1,
                        Ok(_) | Err(_) => {}
                    }
                    linger(&mut random, 600).await;
                }
            });
        }
    }
}

fn is_refusal(error: &Status) -> bool {
    ["permission denied", "auth token", "user name"].iter().any(|it| error.message().contains(it))
}

async fn gets(client: Client, prize: &str) -> Result<bool, Status> {
    match prize {
        "keys" => Ok(!client.read_all(PREFIX[0], true).await?.kvs.is_empty()),
        "a write" => client.write("k/0", "intruder").await.map(|_| true),
        "a transaction" => {
            let steps = vec![Step::Get(all_keys()), Step::Delete("k/0".to_owned())];
            send(client, &Request::steps(steps)).await.map(|_| true)
        }
        "events" => {
            let (mut stream, [key, range_end]) = (client.watch().await?, PREFIX.map(Into::into));
            let create = WatchCreateRequest { key, range_end, ..Default::default() };
            stream.send(RequestUnion::CreateRequest(create));
            loop {
                let response = stream.next().await?;
                if !response.events.is_empty() {
                    return Ok(true);
                }
                if response.canceled {
                    return Err(Status::aborted(response.cancel_reason));
                }
            }
        }
        _ => Ok(client.begin_backup().await?.message().await?.is_some()),
    }
}
