//! Serves `raftctl alarm list` and `raftctl alarm disarm`.
//!
//! A service has one alarm: `CORRUPT`, on a node that has stopped serving because its data is
//! proven wrong, or has stopped its backups because no majority agrees. Disarming it accepts that
//! data, as it does in `raftd`.

use raft_api::EtcdError;
use raft_api::etcdserverpb::alarm_request::AlarmAction;
use raft_api::etcdserverpb::{AlarmMember, AlarmRequest, AlarmResponse, AlarmType};
use raft_api::tonic::{Request, Response, Status};

use super::{Caller, Node};

impl Node {
    pub(super) async fn alarm(
        &self,
        caller: &Caller,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        let request = request.into_inner();
        let own = AlarmMember { member_id: self.raft.id().get(), alarm: AlarmType::Corrupt.into() };
        let is_meant = [0, own.member_id].contains(&request.member_id)
            && [AlarmType::None.into(), own.alarm].contains(&request.alarm);
        let is_raised = self.raft.awaits_operator() || self.raft.is_state_disputed();
        let alarm = (is_meant && is_raised).then_some(own);
        match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Deactivate) if alarm.is_some() => {
                tracing::info!(target: "audit", "{caller} disarmed the CORRUPT alarm");
                self.raft.resume_serving().await.map_err(|_| EtcdError::Stopped)?;
            }
            Ok(AlarmAction::Get | AlarmAction::Deactivate) => {}
            Ok(AlarmAction::Activate) | Err(_) => {
                return Err(Status::unimplemented("a service can only list and disarm alarms"));
            }
        }
        let alarms = alarm.into_iter().collect();
        Ok(Response::new(AlarmResponse { header: Some(self.header()), alarms }))
    }
}
