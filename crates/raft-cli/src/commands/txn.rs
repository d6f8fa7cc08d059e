//! `txn`: compares and operations from standard input, sent as one transaction.

pub(crate) mod grammar;

use std::io::{self, BufRead, Write as _};

use clap::Args;
use raft_api::etcdserverpb::TxnRequest;
use raft_api::etcdserverpb::request_op::Request;
use tonic::Response;

use crate::client::{Client, Connection};
use crate::error::CliError;
use crate::output::{Format, Report};

/// Run a transaction: comparisons, then one of two lists of operations.
#[derive(Args, Debug)]
#[command(after_help = "\
Standard input has three sections, separated by empty lines:

  compares     all must be true: TARGET(\"KEY\") RELATION \"VALUE\"
                 TARGET    ver|version, c|create, m|mod (decimal numbers),
                           val|value (text), lease (hexadecimal)
                 RELATION  =  !=  <  >
  on success   put KEY VALUE, get KEY, del KEY, with the options of these commands
  on failure   the same

Words are quoted as \"in Go\", with escapes such as \\n, \\\" or \\xff, or 'literally'.

Examples:
  raftctl txn <<'END'
  mod(\"colour\") > \"0\"
  value(\"colour\") = \"green\"

  put colour blue
  get size/ --prefix

  put colour green
  END

  raftctl txn -i                      prompts for each section")]
pub(crate) struct TxnArgs {
    /// Prompt for each section on standard error
    #[arg(short, long)]
    interactive: bool,
}

/// Runs `txn`.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    args: &TxnArgs,
    stdin: &mut dyn BufRead,
) -> Result<Report, CliError> {
    let prompt = |section: grammar::Section| {
        if args.interactive {
            // A closed standard error does not prevent the input.
            let _ = writeln!(io::stderr().lock(), "{section}:");
        }
    };
    // On a terminal, the third section ends at an empty line, not only at the end of the input.
    let ending = if args.interactive { grammar::Ending::Line } else { grammar::Ending::Input };
    let request = grammar::read(stdin, ending, prompt)?;
    let call = async |to: Connection| to.kv().txn(request.clone()).await.map(Response::into_inner);
    let response =
        if is_read(&request) { client.read(call).await? } else { client.write(call).await? };
    Ok(Report::new(&response, format))
}

/// A transaction without writes in either branch may be repeated.
fn is_read(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        None | Some(Request::RequestRange(_)) => true,
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => false,
        Some(Request::RequestTxn(inner)) => is_read(inner),
    })
}
