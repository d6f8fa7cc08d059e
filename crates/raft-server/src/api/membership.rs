//! raftd's own service `raft.v1.Membership`: changes that etcd's Cluster service does not have.

use raft_api::RETIRE_HEADER;
use raft_api::membership as own;
use raft_api::membership::change::Kind;
use raft_api::membership::membership_server::Membership;
use raft_api::tonic::{Request, Response, Status, async_trait};

use super::Api;
use crate::auth::{Access, Caller};
use crate::member::RequestOrigin;

#[async_trait]
impl Membership for Api {
    async fn show(
        &self,
        request: Request<own::ShowRequest>,
    ) -> Result<Response<own::ShowResponse>, Status> {
        self.0.linearizable_for(Access::User, Caller::of(&request).as_ref()).await?;
        Ok(Response::new(self.0.show().await))
    }

    async fn is_member(
        &self,
        request: Request<own::IsMemberRequest>,
    ) -> Result<Response<own::IsMemberResponse>, Status> {
        self.0.log.linearizable().await?;
        let id = request.into_inner().id;
        let members = self.0.members().await;
        let is_member = members.iter().any(|member| member.id == id);
        let cluster_id = self.0.cluster_id;
        Ok(Response::new(own::IsMemberResponse { cluster_id, is_member }))
    }

    async fn change(
        &self,
        request: Request<own::ChangeRequest>,
    ) -> Result<Response<own::ChangeResponse>, Status> {
        let origin = RequestOrigin::of(&request);
        let retires = request.metadata().get(RETIRE_HEADER).is_some_and(|value| value == "true");
        let request = request.into_inner();
        let answer = self.0.change(request.clone(), &origin).await?;
        for change in request.changes.iter().filter(|_| retires) {
            if let Some(Kind::Remove(id)) = change.kind {
                self.0.forget(id).await?;
            }
        }
        Ok(Response::new(answer))
    }

    async fn transfer_leadership(
        &self,
        request: Request<own::TransferLeadershipRequest>,
    ) -> Result<Response<own::TransferLeadershipResponse>, Status> {
        let origin = RequestOrigin::of(&request);
        let leader = self.0.transfer(request.into_inner().target, &origin).await?;
        Ok(Response::new(own::TransferLeadershipResponse { leader }))
    }
}
