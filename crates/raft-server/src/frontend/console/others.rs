//! Asks the other members for their views, at the client ports that they announced.

use std::collections::BTreeMap;

use http::header::HeaderValue;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use raft_api::membership::MemberState;
use raft_api::tonic::body::Body;
use raft_api::tonic::transport::Channel;
use raft_service::console::VIEW_TIME_MAX;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tower::ServiceExt as _;

use super::View;
use crate::auth::{Caller, TOKEN};
use crate::member::Member;
use crate::member::peer_client::connect;

/// Connections to other members, which are kept between requests.
#[derive(Debug, Default)]
pub(super) struct Others(Mutex<BTreeMap<u64, Channel>>);

impl Others {
    /// The answer of every other member at this path, or the error, by id.
    pub(super) async fn ask(
        &self,
        me: &Member,
        members: &[MemberState],
        path: &'static str,
        caller: Option<&Caller>,
    ) -> BTreeMap<String, View> {
        let mut channels = self.0.lock().await;
        let mut fetches = JoinSet::new();
        for other in members.iter().filter(|other| other.id != me.id()) {
            let (id, urls) = (other.id, other.client_urls.clone());
            // A client that is identified by its certificate has no token. The other member then
            // identifies this one by its certificate.
            let token = caller.and_then(Caller::token).cloned();
            let (known, tls) = (channels.remove(&id), me.config.ports.others.clone());
            fetches.spawn(async move {
                let answer = async {
                    let channel = match known {
                        Some(channel) => channel,
                        None => dial(urls, &tls).await?,
                    };
                    let view = fetch(channel.clone(), path, token).await?;
                    Ok((channel, view))
                };
                let late = || Err(format!("no response within {} ms", VIEW_TIME_MAX.as_millis()));
                (id, timeout(VIEW_TIME_MAX, answer).await.unwrap_or_else(|_| late()))
            });
        }
        let mut views = BTreeMap::new();
        while let Some(answered) = fetches.join_next().await {
            // A task that panicked has printed its message, and its member is shown as not asked.
            let Ok((id, answer)) = answered else { continue };
            let view = match answer {
                Ok((channel, view)) => {
                    channels.insert(id, channel);
                    view
                }
                Err(why) => json!({ "error": why }),
            };
            views.insert(format!("{id:x}"), view);
        }
        views
    }
}

async fn dial(urls: Vec<String>, tls: &raft_runtime::Tls) -> Result<Channel, String> {
    let mut why = "the member has not published a client URL yet".to_owned();
    for url in urls {
        match connect(url, tls).await {
            Ok(channel) => return Ok(channel),
            Err(error) => why = innermost(&*error),
        }
    }
    Err(why)
}

async fn fetch(
    channel: Channel,
    path: &'static str,
    token: Option<HeaderValue>,
) -> Result<View, String> {
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = http::Uri::from_static(path);
    if let Some(token) = token {
        request.headers_mut().insert(TOKEN, token);
    }
    let answer = channel.oneshot(request).await.map_err(|error| innermost(&error))?;
    let status = answer.status();
    if status == StatusCode::NOT_FOUND {
        return Err("the console is disabled on this member".to_owned());
    }
    let body = Limited::new(answer.into_body(), VIEW_BYTES_MAX).collect().await;
    let body = body.map_err(|error| innermost(&*error))?.to_bytes();
    let view: View = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    if status == StatusCode::OK || view["trouble"].is_string() {
        return Ok(view);
    }
    Err(view["error"].as_str().unwrap_or("unknown error").to_owned())
}

/// The text of the root cause of an error: "connection refused" instead of "transport error".
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}

/// The limit of a view, which usually has some kilobytes.
const VIEW_BYTES_MAX: usize = 1 << 20;
