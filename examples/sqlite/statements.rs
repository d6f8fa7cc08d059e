//! The statements that all nodes can run alike.
use rusqlite::ErrorCode::{ConstraintViolation, TooBig, TypeMismatch, Unknown};
use rusqlite::{Connection, Error, Row, params_from_iter, types::Value};

/// SQL, and its parameters. Columns convert text to their types.
pub(crate) type Statement = (String, Vec<String>);

/// The rows, or an error that all nodes get.
pub(crate) type Answer = Result<Vec<String>, String>;

/// These words end the transaction of a batch, or have other results on other nodes.
const REFUSED: &str = "analyze attach changes commit current_date current_time current_timestamp \
    date datetime deferred end julianday last_insert_rowid pragma raft_records random randomblob \
    rollback savepoint strftime temp temporary time total_changes unixepoch vacuum";

/// The outer error is one of this node, such as a full disk, and stops it.
pub(crate) fn execute(db: &Connection, (sql, parameters): &Statement) -> rusqlite::Result<Answer> {
    let mut words = sql.split(|it: char| !it.is_alphanumeric() && it != '_');
    if let Some(word) = words.find(|it| REFUSED.split(' ').any(|no| no.eq_ignore_ascii_case(it))) {
        return Ok(Err(format!("a replicated statement cannot have the word {word}")));
    }
    let rows = db.prepare_cached(sql).and_then(|mut statement| {
        let columns = 0..statement.column_count();
        let values = |row: &Row<'_>| columns.clone().map(|it| row.get::<_, Value>(it)).collect();
        let text = |row: &Row<'_>| Result::map(values(row), |it: Vec<_>| format!("{it:?}"));
        statement.query_map(params_from_iter(parameters), text)?.collect()
    });
    match rows.as_ref().err().and_then(Error::sqlite_error_code) {
        None | Some(ConstraintViolation | TooBig | TypeMismatch | Unknown) => {
            Ok(rows.map_err(|error| error.to_string()))
        }
        Some(_) => rows.map(Ok),
    }
}
