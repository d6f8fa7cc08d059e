//! `backup`: shows the continuous backups in a directory or a bucket. It needs no member or key.

use clap::{Args, Subcommand};
use raft_archive::{Archive, Location, Recipients};
use tokio::task::spawn_blocking;

use crate::error::CliError;
use crate::output::responses::Restorable;
use crate::output::{Format, Report};

/// The commands about continuous backups.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// List the revisions and times that can be restored
    List(ListArgs),
}

/// List the revisions and times that can be restored.
///
/// Each line is a span without a gap, and `raftd restore URL` restores any point of it. A bucket
/// needs the same AWS_ variables as the members.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  raftctl backup list /srv/backups
  raftctl backup list s3://backups/raftd -w table")]
pub(crate) struct ListArgs {
    /// The --backup-url of the cluster
    #[arg(env = "ETCD_BACKUP_URL")]
    url: String,
}

/// Runs `backup`.
pub(crate) async fn run(format: Format, command: BackupCommand) -> Result<Report, CliError> {
    let BackupCommand::List(ListArgs { url }) = command;
    let location: Location =
        url.parse().map_err(|error| CliError::Usage(format!("invalid URL: {error}")))?;
    let listed =
        spawn_blocking(move || list(&location).map_err(|error| format!("{location}: {error}")));
    let listed = listed.await.unwrap_or_else(|error| Err(error.to_string()));
    Ok(Report::new(&listed.map_err(CliError::Backups)?, format))
}

fn list(location: &Location) -> Result<Restorable, Box<dyn std::error::Error>> {
    let mut spans = Vec::new();
    for history in Archive::new(location.open()?, Recipients::default()).histories()? {
        let own = history.catalogue()?.spans();
        spans.extend(own.into_iter().map(|span| (history.name().to_owned(), span)));
    }
    if spans.is_empty() {
        return Err("there are no backups; give the --backup-url of the cluster".into());
    }
    Ok(Restorable(spans))
}
