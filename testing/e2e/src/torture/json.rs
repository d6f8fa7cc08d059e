//! A history in the types of etcd's package `robustness/model`, which the judge reads.
//!
//! The model compares answers field by field, and tells an empty list from a missing one.

use std::time::Duration;

use serde_json::{Value, json};

use super::history::{
    End, Found, History, KeyValue, Keys, Operation, Request, Response, Step, StepResult, Watch,
};

pub(super) fn history(history: &History) -> Value {
    // Porcupine wants no two operations of a client at one time, so each gets the first free id.
    let mut busy_until: Vec<Duration> = Vec::new();
    let operations = history.decided().into_iter().map(|Operation { request, span, end, .. }| {
        let free = busy_until.iter().position(|until| *until < span[0]).unwrap_or_else(|| {
            busy_until.push(Duration::ZERO);
            busy_until.len() - 1
        });
        busy_until[free] = span[1];
        let [call, ended] = span.map(|time| time.as_nanos());
        let (input, output) = (self::request(&request), output(&request, &end));
        json!({"ClientId": free, "Input": input, "Output": output, "Call": call, "Return": ended})
    });
    json!({
        "Operations": operations.collect::<Value>(),
        "Watches": history.watches.iter().map(watch).collect::<Value>(),
        "Persisted": history.persisted.iter().map(|it| request(&it.request)).collect::<Value>(),
    })
}

fn request(request: &Request) -> Value {
    let steps = |steps: &[Step]| steps.iter().map(step).collect::<Value>();
    match request {
        Request::Range(range, revision) => {
            let mut range = keys(range);
            range["Revision"] = json!(revision);
            json!({"Type": "range", "Range": range})
        }
        Request::Txn { guard, success, failure } => {
            let guard = guard.iter().map(|(key, at)| json!({"Key": key, "ExpectedRevision": at}));
            json!({"Type": "txn", "Txn": {
                "Conditions": guard.collect::<Value>(),
                "OperationsOnSuccess": steps(success),
                "OperationsOnFailure": steps(failure),
            }})
        }
        Request::Grant(id) => json!({"Type": "leaseGrant", "LeaseGrant": {"LeaseID": id}}),
        Request::Revoke(id) => json!({"Type": "leaseRevoke", "LeaseRevoke": {"LeaseID": id}}),
        Request::Compact(revision) => json!({"Type": "compact", "Compact": {"Revision": revision}}),
    }
}

fn step(step: &Step) -> Value {
    match step {
        Step::Get(range) => json!({"Type": "range-operation", "Range": keys(range)}),
        Step::Put(key, value, lease) => json!({
            "Type": "put-operation",
            "Put": {"Key": key, "Value": {"Value": value}, "LeaseID": lease},
        }),
        Step::Delete(key) => json!({"Type": "delete-operation", "Delete": {"Key": key}}),
    }
}

fn keys(Keys { start, end, limit }: &Keys) -> Value {
    json!({"Start": start, "End": end, "Limit": limit})
}

fn output(request: &Request, end: &End) -> Value {
    let result = |result: &StepResult| match result {
        StepResult::Get(keys) => found(keys),
        StepResult::Put => json!({}),
        StepResult::Delete(count) => json!({"Deleted": count}),
    };
    match (end, request) {
        (End::Failed(error) | End::Refused(error), _) => json!({"Error": error}),
        // The model gives a compaction no revision.
        (End::Persisted(_), Request::Compact(_)) => json!({"Persisted": true}),
        (End::Answered(..), Request::Compact(_)) => json!({"Compact": {}, "Revision": -1}),
        (End::Persisted(revision), _) => json!({"Persisted": true, "PersistedRevision": revision}),
        (End::Answered(revision, Response::Range(keys)), _) => {
            json!({"Range": found(keys), "Revision": revision})
        }
        (End::Answered(revision, Response::Txn(held, results)), _) => {
            let results: Value = results.iter().map(result).collect();
            json!({"Txn": {"Failure": !held, "Results": results}, "Revision": revision})
        }
        (End::Answered(revision, Response::Done), Request::Grant(_)) => {
            json!({"LeaseGrant": {}, "Revision": revision})
        }
        (End::Answered(revision, Response::Done), _) => {
            json!({"LeaseRevoke": {}, "Revision": revision})
        }
    }
}

fn found(Found(keys, count): &Found) -> Value {
    json!({"KVs": keys.iter().map(key_value).collect::<Value>(), "Count": count})
}

fn key_value(KeyValue { key, value, modified, version }: &KeyValue) -> Value {
    json!({"Key": key, "Value": {"Value": value}, "ModRevision": modified, "Version": version})
}

fn watch(Watch { key, is_prefix, revision, responses }: &Watch) -> Value {
    let event = |(after, before): &(KeyValue, Option<KeyValue>)| {
        json!({
            "Type": if after.version == 0 { "delete-operation" } else { "put-operation" },
            "Key": after.key,
            "Value": {"Value": after.value},
            "Revision": after.modified,
            "IsCreate": after.version == 1,
            "PrevValue": before.as_ref().map(key_value),
        })
    };
    let responses = responses.iter().map(|response| {
        let events: Value = response.events.iter().map(event).collect();
        let is_progress = response.events.is_empty();
        json!({"Events": events, "IsProgressNotify": is_progress, "Revision": response.revision})
    });
    json!({
        "Request": {"Key": key, "Revision": revision, "WithPrefix": is_prefix, "WithPrevKV": true},
        "Responses": responses.collect::<Value>(),
    })
}
