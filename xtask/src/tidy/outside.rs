//! Which external crates the crates of the workspace may depend on, directly or indirectly.
//!
//! * `raft-core` depends on `bytes` alone.
//! * `raft-storage`, `raft-kv` and `raft-sim` depend on no async runtime, so the same code runs
//!   under a simulated clock; `raft-kv` does not depend on protobuf either.
//!
//! Only what is linked into the crate counts: its normal and build dependencies and theirs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::edges::{Kind, members};
use super::{Finding, Rule, TidyError};

/// The allowed dependencies of a crate.
enum Requirement {
    /// The crate may depend only on these crates.
    Only(&'static [&'static str]),
    /// The crate may depend on none of these crates.
    Never(&'static [&'static str]),
}

const REQUIREMENTS: &[(&str, Requirement)] = &[
    ("raft-core", Requirement::Only(&["bytes"])),
    ("raft-storage", Requirement::Never(&["async-std", "hyper", "smol", "tokio"])),
    ("raft-kv", Requirement::Never(&["async-std", "hyper", "prost", "smol", "tokio", "tonic"])),
    ("raft-sim", Requirement::Never(&["async-std", "hyper", "smol", "tokio"])),
];

/// Checks every crate that has a requirement.
///
/// # Errors
///
/// [`TidyError::Metadata`] if `metadata` is not what `cargo metadata` prints.
pub(super) fn check(metadata: &Value) -> Result<Vec<Finding>, TidyError> {
    let graph = Graph::new(metadata)?;
    let mut findings = Vec::new();
    for (name, package) in members(metadata)? {
        let Some((_, requirement)) = REQUIREMENTS.iter().find(|(subject, _)| *subject == name)
        else {
            continue;
        };
        let id = package["id"].as_str().ok_or(TidyError::Metadata { missing: "packages[].id" })?;
        let reached = graph.reached(id);
        let broken = reached.values().filter(|path| requirement.forbids(path));
        findings.extend(broken.map(|path| {
            let manifest = format!("crates/{name}/Cargo.toml");
            let message = format!("{}: {}", path.join(" → "), requirement.reason());
            Finding::of_file(Rule::Outside, &manifest, message)
        }));
    }
    Ok(findings)
}

impl Requirement {
    /// Whether the crate at the end of `path` is a forbidden dependency.
    fn forbids(&self, path: &[&str]) -> bool {
        let [.., last] = path else { return false };
        match self {
            Self::Only(names) => !names.contains(last),
            Self::Never(names) => names.contains(last),
        }
    }

    fn reason(&self) -> String {
        match self {
            Self::Only(names) => format!("this crate may depend on {} alone", names.join(", ")),
            Self::Never(_) => "this dependency is forbidden".into(),
        }
    }
}

/// The dependencies between packages, as cargo resolved them.
struct Graph<'a> {
    names: BTreeMap<&'a str, &'a str>,
    links: BTreeMap<&'a str, Vec<&'a str>>,
    /// The dependencies that only a feature of a program or a test turns on, by package and name.
    optional: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> Graph<'a> {
    fn new(metadata: &'a Value) -> Result<Self, TidyError> {
        let list =
            |value: &'a Value, missing| value.as_array().ok_or(TidyError::Metadata { missing });
        let text =
            |value: &'a Value, missing| value.as_str().ok_or(TidyError::Metadata { missing });
        let mut names = BTreeMap::new();
        for package in list(&metadata["packages"], "packages")? {
            let id = text(&package["id"], "packages[].id")?;
            names.insert(id, text(&package["name"], "packages[].name")?);
        }
        let mut links = BTreeMap::new();
        for node in list(&metadata["resolve"]["nodes"], "resolve.nodes")? {
            let mut linked = Vec::new();
            for dependency in list(&node["deps"], "resolve.nodes[].deps")? {
                let kinds = list(&dependency["dep_kinds"], "resolve.nodes[].deps[].dep_kinds")?;
                if kinds.iter().any(|kind| Kind::parse(kind["kind"].as_str()) != Kind::Dev) {
                    linked.push(text(&dependency["pkg"], "resolve.nodes[].deps[].pkg")?);
                }
            }
            links.insert(text(&node["id"], "resolve.nodes[].id")?, linked);
        }
        // Cargo resolves the features of the whole workspace at once. A crate that asks for none of
        // a package without default features does not get its optional dependencies.
        let mut optional = BTreeSet::new();
        let packages = list(&metadata["packages"], "packages")?;
        let declared =
            |package: &'a Value| package["dependencies"].as_array().into_iter().flatten();
        for package in packages.iter().filter(|package| package["features"]["default"].is_null()) {
            let has_features =
                |it: &Value| it["features"].as_array().is_some_and(|it| !it.is_empty());
            let mut users = packages.iter().flat_map(declared);
            if package["source"].is_null()
                && !users.any(|it| {
                    it["name"] == package["name"] && it["kind"] != "dev" && has_features(it)
                })
            {
                let id = text(&package["id"], "packages[].id")?;
                let own = declared(package).filter(|it| it["optional"] == true);
                optional.extend(own.filter_map(|it| Some((id, it["name"].as_str()?))));
            }
        }
        Ok(Self { names, links, optional })
    }

    /// All direct and indirect dependencies of `id`, each with the names on the shortest path to
    /// it.
    fn reached(&self, id: &'a str) -> BTreeMap<&'a str, Vec<&'a str>> {
        let name = |id: &'a str| self.names.get(id).copied().unwrap_or(id);
        let mut paths: BTreeMap<&str, Vec<&str>> = BTreeMap::from([(id, vec![name(id)])]);
        let mut queue = std::collections::VecDeque::from([id]);
        while let Some(at) = queue.pop_front() {
            for &to in self.links.get(at).into_iter().flatten() {
                let is_off = at != id && self.optional.contains(&(at, name(to)));
                if !is_off && !paths.contains_key(to) {
                    let mut path = paths[at].clone();
                    path.push(name(to));
                    paths.insert(to, path);
                    queue.push_back(to);
                }
            }
        }
        paths.remove(id);
        paths
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::check;

    /// A workspace of `members`, and links as (from, to, kind).
    fn metadata(members: &[&str], links: &[(&str, &str, Value)]) -> Value {
        let mut names: Vec<&str> = members.to_vec();
        names.extend(links.iter().flat_map(|(from, to, _)| [*from, *to]));
        names.sort_unstable();
        names.dedup();
        let nodes = names.iter().map(|name| {
            let own = links.iter().filter(|(from, _, _)| from == name);
            let deps = own.map(|(_, to, kind)| json!({"pkg": to, "dep_kinds": [{"kind": kind}]}));
            json!({"id": name, "deps": deps.collect::<Vec<_>>()})
        });
        json!({
            "workspace_members": members,
            "packages": names.iter().map(|n| json!({"id": n, "name": n})).collect::<Vec<_>>(),
            "resolve": {"nodes": nodes.collect::<Vec<_>>()},
        })
    }

    fn messages(members: &[&str], links: &[(&str, &str, Value)]) -> Vec<String> {
        let findings = check(&metadata(members, links)).unwrap();
        findings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_core_depends_on_bytes_alone() {
        let bytes = ("raft-core", "bytes", Value::Null);
        assert_eq!(messages(&["raft-core"], std::slice::from_ref(&bytes)), Vec::<String>::new());
        let links = [bytes, ("raft-core", "rand", Value::Null)];
        assert_eq!(
            messages(&["raft-core"], &links),
            ["crates/raft-core/Cargo.toml: outside: raft-core → rand: this crate may depend on \
             bytes alone"]
        );
    }

    #[test]
    fn a_runtime_that_comes_in_through_another_crate_is_found_with_its_way() {
        let links = [("raft-storage", "io", Value::Null), ("io", "tokio", json!("build"))];
        let expected = "crates/raft-storage/Cargo.toml: outside: raft-storage → io → tokio: this \
                        dependency is forbidden";
        assert_eq!(messages(&["raft-storage"], &links), [expected]);
    }

    #[test]
    fn an_optional_dependency_counts_once_a_crate_asks_for_features() {
        let links = [("raft-sim", "io", Value::Null), ("io", "tokio", Value::Null)];
        for (features, findings) in [(json!([]), 0), (json!(["net"]), 1)] {
            let mut metadata = metadata(&["raft-sim"], &links);
            for package in metadata["packages"].as_array_mut().unwrap() {
                package["dependencies"] = match package["name"].as_str().unwrap() {
                    "io" => json!([{"name": "tokio", "optional": true}]),
                    "raft-sim" => json!([{"name": "io", "features": features}]),
                    _ => json!([]),
                };
            }
            assert_eq!(check(&metadata).unwrap().len(), findings);
        }
    }

    #[test]
    fn what_only_tests_use_is_not_linked() {
        let links = [("raft-core", "proptest", json!("dev"))];
        assert_eq!(messages(&["raft-core"], &links), Vec::<String>::new());
    }

    #[test]
    fn other_crates_may_depend_on_a_runtime() {
        let links = [("raft-runtime", "tokio", Value::Null)];
        assert_eq!(messages(&["raft-runtime"], &links), Vec::<String>::new());
    }
}
