//! Defaults, and the messages for settings that are missing, invalid, or unsafe.

use raft_runtime::Protection;

use super::*;

const ALONE: &str = "id = 1\nmembers = 1=127.0.0.1:7000\ndata_dir = data/\n";

fn read(text: &str) -> Result<Config, ServiceError> {
    let declared = Declared::default();
    Config::read(declared.empty_settings().text("a.conf", text), &declared)
}

fn problems(text: &str) -> Vec<String> {
    let Err(ServiceError::Settings(problems)) = read(text) else { panic!("{text} is valid") };
    problems
}

#[test]
fn help_explains_every_setting_with_its_default() {
    let rows: Vec<_> = Declared::default().all().map(|(_, row)| row).collect();
    for (name, _) in Settings::described() {
        assert!(rows.iter().any(|row| row.name == name), "{name} has no row");
    }
    let plain = read(ALONE).unwrap();
    let effect = |it: &Config| format!("{:?}", (&it.raft, it.shutdown_delay, it.shutdown_timeout));
    for table::Row { name, help, .. } in rows {
        let Some((_, default)) = help.split_once("[default: ") else {
            assert!(help.contains("(required"), "{name}: {help}");
            continue;
        };
        let default = default.trim_end_matches(']');
        if default.starts_with(|first: char| first.is_ascii_digit())
            || default.parse::<bool>().is_ok()
        {
            let given = read(&format!("{ALONE}{name} = {default}")).unwrap();
            assert_eq!(effect(&given), effect(&plain), "{name}");
        }
    }
}

#[test]
fn the_defaults_are_safe() {
    let config = read(ALONE).unwrap();
    assert_eq!(config.peers.listen, "127.0.0.1:7000");
    assert_eq!(config.peers.protection, Protection::ThisMachine);
    assert!(config.clients.is_none() && config.listen_monitoring.is_none());
    assert_eq!(config.data_dir.to_str(), Some("data"));
}

#[test]
fn all_missing_settings_are_reported_together() {
    let problems = problems("heartbeat_interval = fast");
    let starts = ["id is required", "members is required", "a.conf:1: invalid", "data_dir is"];
    assert_eq!(problems.len(), starts.len(), "{problems:?}");
    for (problem, start) in problems.iter().zip(starts) {
        assert!(problem.starts_with(start), "{problem}");
    }
}

#[test]
fn each_mistake_has_one_message() {
    for (line, expected) in [
        ("listen_peers = 0.0.0.0:7000", "set peer_plaintext = true"),
        ("listen_clients = [::]:7001", "set client_plaintext = true"),
        ("peer_cert_file = a.crt", "must be set together"),
        ("peer_allowed_names = node", "needs TLS"),
        ("peer_cert_file=a\npeer_key_file=b\npeer_ca_file=c\npeer_plaintext=true", "contradicts"),
        ("peer_plaintext = yes", "a.conf:4: invalid peer_plaintext \"yes\""),
        ("listen_monitoring = 9000", "expected a host and a port"),
        ("members = 1=127.0.0.1:7000, 2=http://b:7000", "invalid address \"http://b:7000\" of 2"),
        ("id = 2", "members has no address for this node"),
        ("log_level = loud", "expected debug, info, warn, or error"),
        ("backup_url = ftp://host/backups", "invalid backup_url"),
        ("backup_url = data/backups", "is inside data_dir"),
        ("backup_url = /backups\nbackup_interval = 0", "expected a time above zero"),
        ("backup_url = /backups\nbackup_recipients = key", "invalid backup_recipients"),
        ("backup_url = /backups\nbackup_recipients =", "invalid backup_recipients: it's empty"),
        ("datadir = data", "a.conf:4: unknown setting datadir"),
    ] {
        let problems = problems(&format!("{ALONE}{line}"));
        assert!(problems.len() == 1 && problems[0].contains(expected), "{line}: {problems:?}");
    }
}

#[test]
fn a_client_needs_a_name_if_the_port_uses_tls() {
    let check = |lines: &str| {
        let config = read(&format!("{ALONE}listen_clients = 127.0.0.1:1\n{lines}")).unwrap();
        [None, Some("checkout")].map(config.clients.unwrap().name_check())
    };
    assert_eq!(check(""), [true, true]);
    assert_eq!(check("client_cert_file=a\nclient_key_file=b\nclient_ca_file=c"), [false, true]);
}

#[test]
fn a_joining_node_needs_no_members() {
    let config = read("id = 4\njoin = true\naddress = localhost:7004\ndata_dir = data").unwrap();
    assert!(config.raft.initial_members().is_empty());
    assert_eq!(config.peers.listen, "localhost:7004");
}

#[test]
fn the_transport_carries_the_largest_command() {
    let large = "command_bytes_max = 40MiB\nuncommitted_bytes_max = 256MiB";
    let config = read(&format!("{ALONE}{large}")).unwrap();
    assert!(config.peers.frame_bytes_max > 40 << 20);
}

#[test]
fn the_manual_describes_every_setting_of_the_service() {
    let manual = concat!(
        include_str!("../../../../docs/library/settings.md"),
        include_str!("../../../../docs/library/production.md"),
    );
    for (heading, row) in Declared::default().all() {
        if ["Node", "Peers", "Clients", "Monitoring"].contains(&heading) {
            assert!(manual.contains(&format!("`{}`", row.name)), "{}", row.name);
        }
    }
}

#[test]
fn administration_is_off_unless_it_is_secured_or_explicitly_local() {
    assert!(read(ALONE).unwrap().admin.is_none());
    let files = "admin_cert_file=a\nadmin_key_file=b\nadmin_ca_file=c";
    for (address, lines, expected) in [
        ("127.0.0.1:1", "", "listen_admin needs TLS"),
        ("0.0.0.0:1", "admin_plaintext = true", "works only on a loopback address"),
        ("0.0.0.0:1", files, "admin_allowed_names is required"),
        ("127.0.0.1:1", "admin_plaintext = true\nadmin_allowed_names = alice", "contradicts"),
        ("0.0.0.0:1", "admin_cert_file = a\nadmin_allowed_names = alice", "listen_admin needs TLS"),
    ] {
        let problems = problems(&format!("{ALONE}listen_admin = {address}\n{lines}"));
        assert!(problems.len() == 1 && problems[0].contains(expected), "{lines}: {problems:?}");
    }
}

#[test]
fn the_manual_describes_every_setting_of_backups() {
    let manual = include_str!("../../../../docs/library/backup-and-recovery.md");
    for row in table::BACKUPS {
        assert!(manual.contains(&format!("`{}`", row.name)), "{}", row.name);
    }
}
