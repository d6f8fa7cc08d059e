//! Reads the settings of continuous backups. They have the names and defaults of `raftd`'s flags.

use std::path::Path;
use std::time::Duration;

use super::table::BACKUPS;
use super::values::Values;
use crate::backups::{BackupConfig, Location, Recipients};

/// Returns the settings, or `None` if there's no `backup_url`.
pub(super) fn read(values: &mut Values<'_>, data_dir: Option<&Path>) -> Option<BackupConfig> {
    let Some(url) = values.text("backup_url") else {
        let given = BACKUPS.iter().find(|row| values.text(row.name).is_some())?;
        tracing::warn!("{} has no effect without backup_url", given.name);
        return None;
    };
    let location = url.parse::<Location>().map_err(|error| format!("invalid backup_url: {error}"));
    let location = location.map_err(|problem| values.problems.push(problem)).ok()?;
    if let (Location::Directory(directory), Some(data_dir)) = (&location, data_dir)
        && is_inside(directory, data_dir)
    {
        let problem = "backup_url is inside data_dir, so losing the data directory also loses the \
                       backups; use a different disk";
        values.problems.push(problem.to_owned());
    }

    let mut config = BackupConfig::new(location);
    let positive = |text: &str| duration(text).filter(|time| !time.is_zero());
    let expected = "a time above zero, such as 3s or 1h";
    let interval = values.parsed("backup_interval", expected, positive);
    config.interval = interval.unwrap_or(config.interval);
    let log_interval = values.parsed("backup_log_interval", expected, positive);
    config.log_interval = log_interval.unwrap_or(config.log_interval);
    let age = values.parsed("backup_retention_age", "a time such as 72h, or 0", duration);
    config.retention.age = age.unwrap_or(config.retention.age);
    let count = values.parsed("backup_retention_count", "a number", |text| text.parse().ok());
    config.retention.count = count.unwrap_or(config.retention.count);
    // Unlike other settings, an empty one doesn't count as unset, which would turn encryption off.
    if values.is_given("backup_recipients") {
        match Recipients::parse(values.list("backup_recipients").iter().map(String::as_str)) {
            Ok(recipients) => config.recipients = recipients,
            Err(error) => values.problems.push(format!("invalid backup_recipients: {error}")),
        }
    }
    Some(config)
}

fn duration(text: &str) -> Option<Duration> {
    if text == "0" { Some(Duration::ZERO) } else { humantime::parse_duration(text).ok() }
}

fn is_inside(inner: &Path, outer: &Path) -> bool {
    let absolute = |path| std::path::absolute(path).ok();
    absolute(inner).zip(absolute(outer)).is_some_and(|(inner, outer)| inner.starts_with(outer))
}
